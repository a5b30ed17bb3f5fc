"""Runs one pod as the kubelet would. It supports only the fields that the chart uses."""

import base64
import contextlib
import http.client
import os
import re
import shlex
import ssl
import subprocess
import tempfile
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from system.deploy.container import Container, ContainerSpec, Mount
from system.harness.cluster import http_request

if TYPE_CHECKING:
    from system.deploy.kubernetes import Kubernetes

UNVERIFIED_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED_TLS.check_hostname, UNVERIFIED_TLS.verify_mode = False, ssl.CERT_NONE
POLL_INTERVAL_S = 0.2
VOLUME_SYNC_INTERVAL_S = 2


class Pod(threading.Thread):
    """A thread that runs a pod until it is deleted. An exit or a failed liveness probe is a problem of the cluster."""

    container: Container
    ip: str
    volumes: dict[str, Path]

    def __init__(self, kubernetes: "Kubernetes", pod: dict[str, Any]):
        super().__init__(name=pod["metadata"]["name"], daemon=True)
        self.kubernetes, self.metadata, self.spec = kubernetes, pod["metadata"], pod["spec"]
        (self.container_spec,) = self.spec["containers"]
        self.directory = kubernetes.work / "pods" / f"{self.name}-{len(kubernetes.pods)}"
        self.path = kubernetes.namespaced(f"pods/{self.name}")
        self.is_deleted, self.is_ready = False, False
        self.pre_stop: subprocess.CompletedProcess[str] | None = None
        self.file_contents: dict[str, dict[str, bytes]] = {}

    def run(self) -> None:
        kubernetes = self.kubernetes
        with kubernetes.recording_problems(self.name):
            self.run_container()
        # A container that has failed is not restarted, but its pod can still be deleted.
        while not self.is_deleted:
            if kubernetes.stopping.wait(POLL_INTERVAL_S):
                return
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}}
        with kubernetes.recording_problems(self.name), contextlib.suppress(FileNotFoundError, FileExistsError):
            kubernetes.request("DELETE", self.path, options)

    def run_container(self) -> None:
        kubernetes = self.kubernetes
        with kubernetes.network.attach() as (self.ip, namespace):
            self.directory.mkdir(parents=True)
            resolv_conf = kubernetes.network.resolv_conf
            self.container = Container(self.directory, self.to_container(), kubernetes.binary, namespace, resolv_conf)
            try:
                self.container.start()
                if not self.container.has_exited:
                    exec_script = f'exec {shlex.join(self.container.exec_command())} "$@"\n'
                    (self.directory.parent / f"{self.name}.exec").write_text(exec_script)
                self.report("Running")
                self.probe_until_deleted()
                if self.is_deleted:
                    self.shut_down()
            finally:
                self.container.kill(may_have_exited=True)

    def field(self, source: dict[str, Any]) -> str:
        """Returns the label or annotation that a `fieldRef` of the downward API selects."""
        ((kind, key),) = re.findall(r"^metadata\.(labels|annotations)\['(.+)'\]$", source["fieldRef"]["fieldPath"])
        return self.metadata[kind].get(key, "")

    def to_container(self) -> ContainerSpec:
        variables: dict[str, str] = {}

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda match: variables.get(match[1], match[0]), text)

        for variable in self.container_spec["env"]:
            if source := variable.get("valueFrom"):
                variables[variable["name"]] = self.field(source)
            else:
                variables[variable["name"]] = expand(variable["value"])
        self.volumes = {volume["name"]: self.prepare(volume) for volume in self.spec["volumes"]}
        mounts = [
            Mount(self.volumes[mount["name"]], mount["mountPath"], mount.get("readOnly", False))
            for mount in self.container_spec["volumeMounts"]
        ]
        context, command = self.spec["securityContext"], [expand(word) for word in self.container_spec["command"]]
        groups = [context["runAsGroup"], context["fsGroup"]]
        return ContainerSpec(self.spec["hostname"], command, variables, mounts, context["runAsUser"], groups)

    def prepare(self, volume: dict[str, Any]) -> Path:
        """Returns the directory of a volume. Like a new disk, it belongs to root and to the pod's `fsGroup`."""
        path = self.directory / volume["name"]
        if claim := volume.get("persistentVolumeClaim"):
            name = self.kubernetes.get(f"persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
            path = self.kubernetes.work / "volumes" / name
            (path / "lost+found").mkdir(parents=True, exist_ok=True)
        path.mkdir(exist_ok=True)
        os.chown(path, 0, self.spec["securityContext"]["fsGroup"])
        path.chmod(0o2775)
        self.write_files(volume)
        return path

    def write_files(self, volume: dict[str, Any]) -> None:
        """Updates a volume of files from the API. They are links through `..data`, which is replaced atomically."""
        if source := volume.get("configMap"):
            data = self.kubernetes.get(f"configmaps/{source['name']}")["data"]
            files = {key: text.encode() for key, text in data.items()}
        elif source := volume.get("secret"):
            data = self.kubernetes.get(f"secrets/{source['secretName']}")["data"]
            files = {item["path"]: base64.b64decode(data[item["key"]]) for item in source["items"]}
        elif source := volume.get("downwardAPI"):
            files = {item["path"]: self.field(item).encode() for item in source["items"]}
        if not source or self.file_contents.get(volume["name"]) == files:
            return
        self.file_contents[volume["name"]], path = files, self.directory / volume["name"]
        version = Path(tempfile.mkdtemp(prefix="..", dir=path))
        version.chmod(0o2755)
        for name, contents in files.items():
            (version / name).write_bytes(contents)
            (version / name).chmod(source["defaultMode"])
            with contextlib.suppress(FileExistsError):
                (path / name).symlink_to(f"..data/{name}")
        (path / "..new").symlink_to(version.name)
        (path / "..new").rename(path / "..data")

    def probe_until_deleted(self) -> None:
        probes = {kind: self.container_spec[f"{kind}Probe"] for kind in ("liveness", "readiness")}
        due, failures, sync_due = dict.fromkeys(probes, 0.0), dict.fromkeys(probes, 0), 0.0
        while not self.is_deleted and not self.kubernetes.stopping.wait(POLL_INTERVAL_S):
            self.container.assert_running()
            for kind, probe in probes.items():
                if time.monotonic() >= due[kind]:
                    due[kind] = time.monotonic() + probe["periodSeconds"]
                    failures[kind] = 0 if self.succeeds(probe) else failures[kind] + 1
            assert failures["liveness"] < probes["liveness"]["failureThreshold"], "the liveness probe has failed"
            tolerated = probes["readiness"]["failureThreshold"] if self.is_ready else 1
            if self.is_ready != (failures["readiness"] < tolerated):
                self.is_ready = not self.is_ready
                self.report("Running")
            if time.monotonic() >= sync_due:
                sync_due = time.monotonic() + VOLUME_SYNC_INTERVAL_S
                # `helm uninstall` deletes the ConfigMap before the pods.
                with contextlib.suppress(FileNotFoundError):
                    for volume in self.spec["volumes"]:
                        self.write_files(volume)

    def port(self, name: str) -> int:
        return {port["name"]: port["containerPort"] for port in self.container_spec["ports"]}[name]

    def succeeds(self, probe: dict[str, Any]) -> bool:
        get = probe["httpGet"]
        address, timeout_s = f"{self.ip}:{self.port(get['port'])}", probe["timeoutSeconds"]
        connection = http.client.HTTPConnection(address, timeout=timeout_s)
        if get["scheme"] == "HTTPS":
            connection = http.client.HTTPSConnection(address, timeout=timeout_s, context=UNVERIFIED_TLS)
        try:
            return 200 <= http_request(connection, "GET", get["path"])[0] < 400
        except (OSError, http.client.HTTPException):
            return False

    def shut_down(self) -> None:
        if hook := self.container_spec.get("lifecycle"):
            self.pre_stop = self.container.exec(*hook["preStop"]["exec"]["command"])
        self.container.stop()
        self.is_ready = False
        self.report("Succeeded")

    def report(self, phase: str) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": f"{self.is_ready}", "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.ip, "podIPs": [{"ip": self.ip}], "conditions": [ready]}
        self.kubernetes.request("PATCH", f"{self.path}/status", {"status": status})
