# A small change on every host: a canary first, then batches that grow.
name: rollout
phases:
  - phase: greeting
    serial: [1, 10%, 25%]
    steps:
      - file: {path: /etc/benchmark, content: "rolled out\n"}
