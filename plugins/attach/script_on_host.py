"""Runs one command on a host, in a temporary folder with the given files. Standard library only, Python 3.9.

python3 -c "$(cat script_on_host.py)" < '{"command": "python3 a.py", "files": {"a.py": BASE64}, "env": {}, ...}'
"""

import base64
import json
import os
import subprocess
import sys
import tempfile


def main() -> int:
    """Runs the command that standard input describes in a temporary folder. Returns 0 on success, and otherwise 1."""
    request = json.load(sys.stdin)
    with tempfile.TemporaryDirectory(prefix="onethrone-") as folder:
        for name, content in request["files"].items():
            os.makedirs(os.path.dirname(path := os.path.join(folder, name)), exist_ok=True)
            with open(path, "wb") as file:
                file.write(base64.b64decode(content))
        env = {**os.environ, **request["env"], "HOME": folder}
        env["PYTHONPATH"] = ":".join(filter(None, [env.get("PYTHONPATH"), os.path.join(folder, "lib")]))
        argv = ["timeout", "-s", "KILL", str(request["within_s"]), "sh", "-c", request["command"]]
        status = subprocess.run(argv, cwd=folder, env=env, stdin=subprocess.DEVNULL, check=False).returncode
    if status in (-9, 137):  # killed by SIGKILL, as reported directly or by a shell
        print(f"\nthe command timed out after {request['within_s']:g} s", file=sys.stderr)
    return int(status != 0)


if __name__ == "__main__":
    sys.exit(main())
