"""Lab hosts that imitate real ones: cloud images, installer setups and previously used hosts."""
