"""YAML and JSON documents with source positions: parsing, and edits that preserve comments."""
