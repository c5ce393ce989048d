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
  - Tutorials: [tutorial.md, lease-tutorial.md, incident-tutorial.md]
  - How-to guides:
      - running.md
      - live-clusters.md
      - custom-checks.md
      - writing-a-system.md
      - system-files.md
      - leases.md
      - python-plug-ins.md
      - pytest.md
      - hosts.md
      - your-cluster.md
      - preflight.md
      - ci.md
      - campaigns.md
      - failover.md
      - report.md
      - browsing.md
      - exporting.md
      - incidents.md
      - reproducing.md
      - bisecting.md
      - triggers.md
      - writing-a-fault.md
      - plug-ins.md
  - Reference:
      - commands.md
      - plans.md
      - schedules.md
      - log-formats.md
      - faults.md
      - data-faults.md
      - systems.md
      - history.md
      - api.md
      - plug-in-api.md
      - glossary.md
      - SECURITY.md
      - CHANGELOG.md
  - Explanation:
      - findings.md
      - architecture.md
      - referee.md
      - mutation.md
      - CONTRIBUTING.md
  - Only for our own server:
      - simulation.md
      - search.md
      - search-trials.md
      - bugs.md
      - protocol.md
      - states.md
      - deviations.md
