"""Operating system configuration."""
