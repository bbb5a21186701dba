"""The job `volume-backup`: backups of local-path volumes with restic. See docs/how-to/backups.md."""
