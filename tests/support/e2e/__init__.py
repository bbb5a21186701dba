"""Labs, journeys and their helpers."""
