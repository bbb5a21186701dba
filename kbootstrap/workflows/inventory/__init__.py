"""`inventory recover`: get the inventory back after the loss of the control machine."""
