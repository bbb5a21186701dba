"""`python -m kbootstrap`, for environments whose scripts are not on PATH."""

from kbootstrap.cli.main import main

if __name__ == "__main__":
    main()
