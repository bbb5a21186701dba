"""Real commands against a simulated cluster. `simulation.Simulation` is the entry point."""
