# The manual as a site: `mkdocs serve` previews it, and `mkdocs build` writes it to build/site.
site_name: kbootstrap
site_dir: build/site
strict: true
use_directory_urls: false  # so that the built pages also open from a disk
theme:
  name: mkdocs
  highlightjs: false  # it is loaded from a CDN
  navigation_depth: 3
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
nav:
  - Home: index.md
  - Tutorial: tutorial.md
  - How-to guides:
      - how-to/install.md
      - how-to/downloads.md
      - how-to/kubeadm.md
      - how-to/before-production.md
      - how-to/settings.md
      - how-to/host-setup.md
      - how-to/network.md
      - how-to/publishing.md
      - how-to/access.md
      - how-to/hardening.md
      - how-to/addons.md
      - how-to/monitoring.md
      - how-to/operations.md
      - how-to/scripting.md
      - how-to/verify.md
      - how-to/upgrades.md
      - how-to/maintenance.md
      - how-to/nodes.md
      - how-to/certificates.md
      - how-to/backups.md
      - how-to/restore.md
      - how-to/disaster-recovery.md
      - how-to/troubleshooting.md
      - how-to/drills.md
      - how-to/lab.md
  - Reference:
      - reference/commands.md
      - reference/exit-codes.md
      - reference/findings.md
      - reference/inventory.md
      - reference/inventory-keys.md
      - reference/playbooks.md
      - reference/lab.md
      - reference/platforms.md
      - reference/preflight.md
      - reference/hosts.md
      - reference/kubeadm-differences.md
      - reference/health.md
      - reference/verify.md
      - reference/drills.md
      - reference/tested.md
      - benchmarks.md
  - Explanation:
      - explanation/api-endpoint.md
      - explanation/failover.md
      - explanation/hangs.md
      - explanation/agent.md
      - explanation/continuous-backups.md
      - explanation/signed-backups.md
      - explanation/drift.md
      - explanation/rollouts.md
      - explanation/upgrades.md
      - explanation/probes.md
  - Development:
      - architecture.md
      - testing.md
