"""Lab hosts that imitate real ones: cloud images, installer setups, used hosts, Ubuntu and Rocky Linux."""
