"""Options that commands share, and the registration of commands."""
