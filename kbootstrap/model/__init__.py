"""The inventory: parsing, validation and resolution. No I/O besides reading the inventory file."""
