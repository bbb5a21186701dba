"""Air-gap bundles: created with network access, used without it."""
