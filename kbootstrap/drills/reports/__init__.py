"""Pure renderers for drill results: terminal, JSON, JUnit XML, HTML and metrics."""
