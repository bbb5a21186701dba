"""Lab hosts that imitate real ones: cloud images, installer setups, used hosts and Rocky Linux."""
