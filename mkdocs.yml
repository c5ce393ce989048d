# `make docs` builds the site into build/site.  Any warning fails the build.
site_name: Onethrone
site_description: A fault-injection harness for leader election
site_dir: build/site
use_directory_urls: false # so that the site also works from a folder, without a server
strict: true

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false # no requests to other servers
  features: [navigation.sections, content.code.copy]

hooks: [tools/docs_hooks.py]

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          options:
            show_root_heading: true
            show_source: false
            show_signature_annotations: true
            members_order: source

markdown_extensions:
  - mkdocs-click
  - pymdownx.superfences:
      custom_fences:
        - { name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format }
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } } # the same anchors as on GitHub

nav:
  - Home: index.md
  - tutorial.md
  - questions.md
  - The core:
      - install.md
      - running.md
      - warnings.md
      - hosts.md
      - ci.md
      - campaigns.md
      - membership.md
      - report.md
      - reproducing.md
      - api.md
      - custom-checks.md
  - Plug-ins:
      - Systems: [systems.md, kafka.md, writing-a-system.md, system-files.md]
      - compose.md
      - kubernetes.md
      - applications.md
      - leases.md
      - incidents.md
      - failover.md
  - Write your own plug-in: [plug-ins.md, system-plug-ins.md, writing-a-fault.md, public-modules.md]
  - Reference:
      - commands.md
      - plans.md
      - scenarios.md
      - schedules.md
      - faults.md
      - history.md
      - glossary.md
      - SECURITY.md
      - CHANGELOG.md
  - Background: [limits.md, checking.md, findings.md, client-libraries.md, recall.md]
  - Bug reports for other projects:
      - upstream/index.md
      - upstream/pysyncobj-two-removals.md
      - upstream/jgroups-raft-read-commits.md
      - upstream/jgroups-raft-resend.md
      - upstream/jgroups-raft-stale-leader.md
      - upstream/zookeeper-accepted-epoch.md
      - upstream/zookeeper-election-stall.md
      - upstream/zookeeper-swapped-peers.md
      - upstream/kafka-clock-step.md
      - upstream/kafka-stale-controller.md
      - upstream/etcd-stream-timeout.md
      - upstream/nats-duplicate-routes.md
      - upstream/ovsdb-full-disk.md
      - upstream/kubernetes-renew-deadline.md
      - upstream/kubernetes-asyncio-renew-deadline.md
      - upstream/kazoo-busy-client.md
      - upstream/tooz-expired-lock.md
      - upstream/aiozk-lost-watch.md
      - upstream/etcd3-failed-campaign.md
      - upstream/redis-semaphore-unreachable.md
      - upstream/client-go-release-on-cancel.md
      - upstream/etcd-expired-campaign.md
  - The built-in test server:
      - node/simulation.md
      - node/bugs.md
      - node/protocol.md
      - node/states.md
      - node/deviations.md
  - Contributing: [CONTRIBUTING.md, architecture.md]
