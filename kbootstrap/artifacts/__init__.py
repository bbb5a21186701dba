"""Provides binaries, images and packages: the catalog, the sources, the cache and the artifact server."""
