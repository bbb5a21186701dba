"""Code that tests share: fakes, fixtures and helpers. A test module imports from here, never from another one."""
