"""The workflows behind the commands: which playbook runs, and with which guards."""
