"""What the report shows about pods.

`tracker` follows the `kubelet` ops, and `page` draws them with `chart`. `events` is for "What happened", and
`verdict_wording` for the terminal.
"""
