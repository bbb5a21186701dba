"""What is generated from the inventory's models: JSON Schema, key reference and example inventories."""
