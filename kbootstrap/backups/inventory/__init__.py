"""`inventory recover`: get the inventory back from a host or a backup."""
