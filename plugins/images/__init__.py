"""Fetches container images, and unpacks them into the program cache. The entry point is `sources.fetched`.

    trees/etcd-3f9a1c2e5b7d0a41/
        rootfs/         the files, with the owners that they have in a lab; the lower layer of each container
        image.json      {"digest": "sha256:3f9a...", "architecture": "amd64", "config": {"Entrypoint": [...], ...}}

The tree's hash is the image's id, which is the hash of its configuration and so covers every layer.

The modules:

    program_source, plan, packing              what the core calls, and how a rerun gets the same image
    reference, sources, registry               name an image, and fetch it
    unpacking, config, workspace, tools        turn it into a tree
    containers, container_on_host, injector/   run a server in it
    container_sysctls, static_addresses        make a lab's network look like Docker's
"""
