"""The agent that runs on the hosts: standard library only, for Python 3.9 and later. See docs/explanation/agent.md.

Each subpackage is a job. Every start compiles its modules and pays for their imports, so they use named tuples and `os`
instead of dataclasses and pathlib.
"""
