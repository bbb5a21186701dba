"""Probe a cluster: deploy what the probes need, run them, and clean up.

From Python, use `ProbeSettings` and `probe_cluster` from `probing`, and `Report` from kbootstrap.probes.reports.report:

    with probe_cluster(cluster, connections, emit, ProbeSettings(rate=50)) as recording:
        work(recording.watch(emit))  # records its phases on the same timeline
        recording.mark("power off cp1")  # adds a marker to the timeline
    Report.of("A title", [("Kubernetes", "1.37.1")], recording.observation()).summary.problems
"""
