"""A private Kubernetes control plane, and a stand-in for the kubelets.

The stand-in runs each pod's exact command in a node's network, with the pod's Secret mounted and
its environment set, and reports the pod's status. It uses no image: `kontiki` comes from `PATH`.
"""

import base64
import itertools
import json
import os
import secrets
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from lab import HEAD, NODES, on, run, start, until

SERVER = "https://127.0.0.1:6443"
NAMESPACE = "/api/v1/namespaces/default"
JOBS = "/apis/batch/v1/namespaces/default/jobs"
CONTROLLERS = "job,garbagecollector,ttl-after-finished,serviceaccount"
# The permissions that the manual asks for.
RULES = [
    {"apiGroups": ["batch"], "resources": ["jobs"], "verbs": ["create", "list", "delete"]},
    {"apiGroups": [""], "resources": ["secrets"], "verbs": ["create", "delete"]},
    {"apiGroups": [""], "resources": ["pods", "pods/log"], "verbs": ["get", "list"]},
]


class Kubernetes:
    def __init__(self) -> None:
        self.options = ["--on=kubernetes", "--image=kontiki", f"--volume={Path.cwd()}"]
        self.options += ["--worker-memory=200MiB", "--worker-env=HOME"]
        self.token = secrets.token_hex()
        self.start_control_plane()
        self.pods: dict[str, subprocess.Popen[bytes]] = {}
        self.nodes = itertools.cycle(NODES)
        threading.Thread(target=self.kubelet, daemon=True).start()

    def start_control_plane(self) -> None:
        tokens = {"admin": self.token, "user": secrets.token_hex()}
        Path("tokens.csv").write_text(
            f"{tokens['admin']},admin,1,system:masters\n{tokens['user']},user,2\n"
        )
        run("openssl", "genrsa", "-out", "accounts.key", "2048")
        start("etcd", "etcd", "--data-dir=etcd", "--unsafe-no-fsync")
        start(
            "apiserver",
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            f"--advertise-address={HEAD}",
            "--cert-dir=certs",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            "--service-cluster-ip-range=10.78.0.0/24",
            f"--service-account-issuer={SERVER}",
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
        )
        until("a certificate", Path("certs/apiserver.key").exists)
        self.tls = ssl.create_default_context(cafile="certs/apiserver.crt")
        self.tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        until("the API server", lambda: self.call("GET", NAMESPACE))
        for name, token in tokens.items():
            os.environ["KUBECONFIG"] = os.path.abspath(f"{name}.kubeconfig")
            authority = "--certificate-authority=certs/apiserver.crt"
            run("kubectl", "config", "set-cluster", "lab", f"--server={SERVER}", authority)
            run("kubectl", "config", "set-credentials", name, f"--token={token}")
            run("kubectl", "config", "set-context", "lab", "--cluster=lab", f"--user={name}")
            run("kubectl", "config", "use-context", "lab")
        manager = ["--kubeconfig=admin.kubeconfig", "--leader-elect=false", "--secure-port=0"]
        start("controllers", "kube-controller-manager", *manager, f"--controllers={CONTROLLERS}")
        until("the controllers", lambda: self.call("GET", f"{NAMESPACE}/serviceaccounts/default"))
        rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default"
        named = {"metadata": {"name": "kontiki"}}
        binding = {
            "roleRef": {"kind": "Role", "name": "kontiki"},
            "subjects": [{"kind": "User", "name": "user"}],
        }
        assert self.call("POST", f"{rbac}/roles", {**named, "rules": RULES})
        assert self.call("POST", f"{rbac}/rolebindings", {**named, **binding})
        print("Kubernetes", self.call("GET", "/version")["gitVersion"])

    def call(self, method: str, path: str, body: object = None) -> Any:
        """The reply, or None if the request fails: objects come and go between two requests."""
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, context=self.tls) as reply:
                return json.load(reply)
        except urllib.error.URLError:
            return None

    def items(self, path: str) -> list[Any]:
        return list(self.call("GET", path)["items"])

    def kubelet(self) -> None:
        while True:
            for pod in self.items(f"{NAMESPACE}/pods"):
                self.sync(pod)
            time.sleep(0.3)

    def sync(self, pod: Any) -> None:
        name, phase = pod["metadata"]["name"], pod["status"]["phase"]
        path, process = f"{NAMESPACE}/pods/{name}", self.pods.get(name)
        is_deleted = "deletionTimestamp" in pod["metadata"]
        if process is None:
            if not is_deleted:
                self.start_pod(path, pod)
        elif process.poll() is None:
            if is_deleted:
                process.terminate()
        elif phase == "Running":
            code = process.returncode if process.returncode >= 0 else 128 - process.returncode
            state = {"terminated": {"exitCode": code, "reason": "Error" if code else "Completed"}}
            container = {"name": "worker", "image": "kontiki", "imageID": "", "state": state}
            status = {"phase": "Failed" if code else "Succeeded", "containerStatuses": [container]}
            assert self.call("PATCH", f"{path}/status", {"status": status})
        elif is_deleted:
            self.call("DELETE", path, {"gracePeriodSeconds": 0})

    def start_pod(self, path: str, pod: Any) -> None:
        name, (container,) = pod["metadata"]["name"], pod["spec"]["containers"]
        (volume,) = (volume for volume in pod["spec"]["volumes"] if "secret" in volume)
        secret = self.call("GET", f"{NAMESPACE}/secrets/{volume['secret']['secretName']}")
        node = next(self.nodes)
        binding = {"metadata": {"name": name}, "target": {"name": node}}
        if secret is None or not self.call("POST", f"{path}/binding", binding):
            return
        data = {key: base64.b64decode(value).decode() for key, value in secret["data"].items()}
        (mount,) = (it for it in container["volumeMounts"] if it["name"] == volume["name"])
        directory = Path("pods", name).absolute()
        directory.mkdir(parents=True)
        for item in volume["secret"]["items"]:
            (directory / item["path"]).write_text(data[item["key"]])
        variables = [
            f"{it['name']}={data[it['valueFrom']['secretKeyRef']['key']]}"
            for it in container.get("env", [])
        ]
        enter = 'mkdir -p "$1" && mount --bind -r "$0" "$1" && cd / && shift && exec "$@"'
        self.pods[name] = start(
            "pods",
            *on(node),
            *["unshare", "--mount", "sh", "-c", enter, directory, mount["mountPath"]],
            *["env", "-i", f"PATH={os.environ['PATH']}", f"TMPDIR={Path.cwd()}", *variables],
            *(word.replace("$$", "$") for word in container["command"]),
        )
        self.call("PATCH", f"{path}/status", {"status": {"phase": "Running"}})

    def running(self) -> set[str]:
        return {name for name, process in list(self.pods.items()) if process.poll() is None}

    def preempt(self) -> None:
        name = min(self.running())
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        assert self.call("POST", f"{NAMESPACE}/pods/{name}/eviction", eviction)
        # A real kubelet kills what is left after the grace period.
        threading.Timer(2, self.pods[name].kill).start()

    def is_clean(self) -> bool:
        paths = [JOBS, f"{NAMESPACE}/secrets", f"{NAMESPACE}/pods"]
        return not self.running() and not any(map(self.items, paths))
