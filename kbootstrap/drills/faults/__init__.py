"""The faults that drills inject, one fault or kind of fault per file."""
