"""The installed components, one module each: pure functions from a `Site` to the steps that configure it."""
