"""`reset`: remove everything that kbootstrap installed from the hosts."""
