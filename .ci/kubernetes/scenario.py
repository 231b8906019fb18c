"""Operates the Helm chart while an application runs jobs through its sidecars. Start it with `run` in this folder.

The sidecar's configuration and most commands are taken from the manual, so the manual is tested too.
"""

import hashlib
import json
import os
import re
import secrets
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

Object = dict[str, Any]

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parent.parent
MANUAL = (REPOSITORY / "docs/operate/kubernetes.md").read_text().replace("REGISTRY", "localhost")

NODES = "app.kubernetes.io/name=oarlock"
APPLICATION = "app=shop"
TIMEOUT_SECONDS = 400
GIB = 1 << 30


def require(holds: object, complaint: str) -> None:
    if not holds:
        sys.exit(f"FAILED: {complaint}")


def attempt(script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    command = ["bash", "-e", "-o", "pipefail", "-c", script]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, timeout=TIMEOUT_SECONDS)


def run(script: str, stdin: str = "") -> str:
    done = attempt(script, stdin)
    require(done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not holds():
        require(not records("error"), f"the application has seen errors: {records('error')}")
        require(time.monotonic() < deadline, f"timed out waiting until {what}")
        time.sleep(1)


def from_manual(words: str) -> str:
    """The first code block of the manual's page that contains these words."""
    blocks: list[str] = re.findall(r"^```\w+\n(.*?)^```", MANUAL, re.DOTALL | re.MULTILINE)
    return next(block for block in blocks if words in block)


def create(api_version: str, kind: str, name: str, **fields: object) -> None:
    head = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}}
    run("kubectl create -f -", json.dumps(head | fields))


def pods(selector: str) -> dict[str, Object]:
    items = json.loads(run(f"kubectl get pods -l {selector} -o json"))["items"]
    return {pod["metadata"]["name"]: pod for pod in items}


def pod_ids(selector: str) -> set[str]:
    return {pod["metadata"]["uid"] for pod in pods(selector).values()}


# Images and volumes


def import_image(tags: list[str], programs: list[str], files: dict[str, Path], config: Object) -> None:
    """Builds an image from this machine's programs, their shared libraries and other files, in Docker's format."""
    for program in programs:
        files = files | {f"/usr/bin/{program}": Path(shutil.which(program) or program)}
        libraries = re.findall(r"(/\S+) \(0x", run(f'ldd "$(command -v {program})"'))
        files |= {library: Path(library) for library in libraries}

    with tempfile.TemporaryDirectory() as folder:
        layer = Path(folder, "layer.tar")
        with tarfile.open(layer, "w", dereference=True) as archive:
            for path, source in files.items():
                archive.add(source, path)

        layers = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.read_bytes()).hexdigest()}"]}
        architecture = run("dpkg --print-architecture").strip()
        config = config | {"User": "10001:10001", "Env": ["PATH=/usr/bin"]}
        image = {"architecture": architecture, "os": "linux", "config": config, "rootfs": layers}
        manifest = {"Config": "image.json", "Layers": [layer.name], "RepoTags": [f"localhost/{tag}" for tag in tags]}
        Path(folder, "image.json").write_text(json.dumps(image))
        Path(folder, "manifest.json").write_text(json.dumps([manifest]))
        run(f"cd {folder}; tar -c * | ctr --namespace k8s.io images import -")


def import_images() -> None:
    version = run("oarlock --version").split()[1]
    tags = [f"oarlock:{version}", "oarlock:next"]
    import_image(tags, ["oarlock", "sh", "rm", "touch"], {}, {"Entrypoint": ["oarlock"]})
    import_image(["pause:1"], ["sleep"], {}, {"Entrypoint": ["sleep", "infinity"]})

    standard_library = Path(os.__file__).parent
    files = {str(standard_library): standard_library, "/application.py": HERE / "application.py"}
    import_image(["shop:1"], ["python3"], files, {"Entrypoint": ["python3", "/application.py"]})


def create_volume(name: str, claim: str) -> None:
    """There is no storage driver, so each volume is a tmpfs, which can be enlarged while it is mounted."""
    run(f"mount --mkdir -t tmpfs -o size=10G,mode=755 {name} volumes/{name}")
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "10Gi"},
        "claimRef": {"namespace": "shop", "name": claim},
        "storageClassName": "local",
        "local": {"path": str(Path("volumes", name).resolve())},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
    }
    create("v1", "PersistentVolume", name, spec=spec)


def prepare() -> None:
    Path("bin").mkdir()
    shutil.copy(os.environ["OARLOCK"], "bin/oarlock")
    os.environ["PATH"] += f":{Path('bin').resolve()}"
    Path("deploy").symlink_to(REPOSITORY / "deploy")
    import_images()

    run("kubectl create namespace shop; kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted")
    run("kubectl create serviceaccount store --namespace shop")
    driver = "kubernetes.io/no-provisioner"
    create("storage.k8s.io/v1", "StorageClass", "local", provisioner=driver, allowVolumeExpansion=True)
    create_volume("records", "records")
    for ordinal in range(5):
        create_volume(f"oarlock-{ordinal}", f"data-oarlock-{ordinal}")


# The store and the application


def as_admin(*words: str) -> str:
    login = "REDISCLI_AUTH=$(cat keys/admin.password) redis-cli -e --user admin --tls --cacert keys/ca.crt"
    return run(f"{login} -h oarlock.shop.svc.cluster.local -p 7001 " + " ".join(f"'{word}'" for word in words))


def set_values(values: str) -> None:
    run(from_manual("NAME=VALUE").replace("NAME=VALUE", values))


def wait_until_healthy(count: int) -> None:
    def is_healthy() -> bool:
        ready = run("kubectl get statefulset oarlock -o jsonpath={.status.availableReplicas}")
        health = attempt("kubectl exec oarlock-0 -c oarlock -- oarlock health").stdout
        return ready == str(count) and health.startswith(f"All is well: {count} nodes")

    wait_until(f"{count} nodes are healthy", is_healthy)


def status() -> str:
    return run("kubectl exec oarlock-0 -c oarlock -- oarlock status")


def records(kind: str) -> list[str]:
    """The complete lines of this kind that the application's pods have written, without their first word."""
    lines = [line for file in Path("volumes/records").iterdir() for line in file.read_text().split("\n")[:-1]]
    return [line.removeprefix(f"{kind} ") for line in lines if line.startswith(kind)]


def start_application() -> None:
    """Two pods, each with a producer, a worker and the manual's sidecar."""
    run(from_manual("secret generic oarlock-app"))
    size = {"requests": {"storage": "1Gi"}}
    claim = {"accessModes": ["ReadWriteOnce"], "storageClassName": "local", "resources": size}
    create("v1", "PersistentVolumeClaim", "records", spec=claim)

    # This is the container's own context and not the pod's, so the sidecar has to pass the policy by itself.
    restricted = {
        "runAsNonRoot": True,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    mounts = [{"name": "records", "mountPath": "/records"}]
    container = {"name": "shop", "image": "localhost/shop:1", "securityContext": restricted, "volumeMounts": mounts}
    spec = {
        "containers": [container],
        "volumes": [{"name": "records", "persistentVolumeClaim": {"claimName": "records"}}],
    }
    Path("volumes/records").chmod(0o777)
    Path("sidecar.yaml").write_text(from_manual("initContainers"))
    pod = json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "shop"}, "spec": spec})
    pod = run("kubectl patch --local -f - --patch-file sidecar.yaml -o json", pod)
    run("kubectl create --dry-run=server -f -", pod)

    template = {"metadata": {"labels": {"app": "shop"}}, "spec": json.loads(pod)["spec"]}
    deployment = {"replicas": 2, "selector": {"matchLabels": {"app": "shop"}}, "template": template}
    create("apps/v1", "Deployment", "shop", spec=deployment)
    run("kubectl rollout status deployment shop")


def check_application() -> None:
    """Waits until new jobs have been accepted, and until every job that was accepted so far is done."""
    earlier = len(records("accepted"))
    wait_until("more jobs are accepted", lambda: len(records("accepted")) > earlier + 100)
    accepted = {line.split()[0] for line in records("accepted")}
    wait_until("every accepted job is done", lambda: accepted <= set(records("done")))

    repeated = [job for job, count in Counter(records("done")).items() if count > 1]
    require(not repeated, f"these jobs have run twice: {repeated}")
    require(not records("error"), f"the application has seen errors: {records('error')}")
    for name, pod in (pods(NODES) | pods(APPLICATION)).items():
        for container in pod["status"]["initContainerStatuses"] + pod["status"]["containerStatuses"]:
            require(container["restartCount"] == 0, f"{container['name']} in {name} has restarted: {container}")


# The steps


def install() -> None:
    # Five pods with the default CPU request would not fit on a small machine.
    values = "antiAffinityKey=,resources.requests.cpu=100m,storage.className=local,serviceAccountName=store"
    run(from_manual("helm install").replace("--wait", f"--wait --set {values}"))
    require(pods(NODES)["oarlock-0"]["spec"]["serviceAccountName"] == "store", "serviceAccountName has no effect")
    wait_until_healthy(3)
    start_application()


def delete_leader_pod() -> None:
    [leader] = re.findall(r" leader .* (oarlock-\d)\.", status())
    run(f"kubectl delete pod {leader}")
    wait_until_healthy(3)


def roll_out_upgrade() -> None:
    """Replaces the nodes and then the sidecars. Both images contain the same program."""
    before = pod_ids(NODES) | pod_ids(APPLICATION)
    [level] = set(re.findall(r"\.svc:7001 +\S+ +(\d+)", status()))
    set_values(f"image.tag=next,holdLevel={level}")
    wait_until_healthy(3)

    run("kubectl set image deployment shop gateway=localhost/oarlock:next; kubectl rollout status deployment shop")
    wait_until("all pods are replaced", lambda: before.isdisjoint(pod_ids(NODES) | pod_ids(APPLICATION)))


def rotate_password() -> None:
    old_password = Path("keys/app.password").read_text().strip()
    new_password = secrets.token_hex(16)
    as_admin("ACL", "SETUSER", "app", f">{new_password}")
    Path("keys/app.password").write_text(new_password)
    run(from_manual("--from-file=keys/ca.crt \\"))

    def nodes_that_accepted(pod: str) -> set[str]:
        log = run(f"kubectl logs {pod} -c gateway")
        return set(re.findall(r"node (\d+) has accepted this gateway's new password", log))

    names = pods(APPLICATION)
    wait_until("the gateways use the new password", lambda: all(len(nodes_that_accepted(pod)) == 3 for pod in names))
    as_admin("ACL", "SETUSER", "app", f"<{old_password}")


def enlarge_disks() -> None:
    before = pod_ids(NODES)
    refusal = attempt(from_manual("NAME=VALUE").replace("NAME=VALUE", "storage.size=20Gi")).stderr
    require("Forbidden" in refusal, f"Kubernetes does not refuse the new size, so the manual is outdated: {refusal}")
    run(from_manual("--cascade=orphan"))
    sizes = run("kubectl get pvc data-oarlock-{0,1,2} -o jsonpath={..spec.resources.requests.storage}").split()
    require(sizes == ["20Gi"] * 3, f"the claims request {sizes}")

    # This is what a storage driver would do now, also for the volumes of later pods.
    for ordinal in range(5):
        run(f"mount -o remount,size=20G volumes/oarlock-{ordinal}")
        run(f"kubectl patch pv oarlock-{ordinal} -p '{json.dumps({'spec': {'capacity': {'storage': '20Gi'}}})}'")

    def disk_bytes(pod: str) -> float:
        metrics = run(f"kubectl get --raw /api/v1/namespaces/shop/pods/{pod}:7201/proxy/metrics")
        return float(re.findall(r"^oarlock_disk_size_bytes\S* (\S+)", metrics, re.MULTILINE)[0])

    wait_until("the nodes see the new size", lambda: all(disk_bytes(pod) == 20 * GIB for pod in pods(NODES)))
    run("kubectl rollout status statefulset oarlock")
    wait_until_healthy(3)
    require(pod_ids(NODES) == before, "a pod has been replaced")


def scale_to_five_nodes() -> None:
    before = pod_ids(NODES)
    set_values("replicas=5")
    wait_until_healthy(5)
    require(before < pod_ids(NODES), "a pod has been replaced")


def print_diagnostics() -> None:
    script = f"""
        kubectl get pods,pvc -o wide
        kubectl get events --field-selector type=Warning | tail -n 20
        kubectl logs --prefix --tail 40 --all-containers -l {NODES} || true
        kubectl logs --prefix --tail 40 --all-containers -l {APPLICATION}
    """
    print(attempt(script).stdout)


def main() -> None:
    prepare()
    for step in (install, delete_leader_pod, roll_out_upgrade, rotate_password, enlarge_disks, scale_to_five_nodes):
        started = time.monotonic()
        earlier = set(records("accepted"))
        try:
            step()
            check_application()
        except (SystemExit, subprocess.TimeoutExpired):
            print_diagnostics()
            raise

        waits = [float(line.split()[1]) for line in set(records("accepted")) - earlier]
        result = f"{time.monotonic() - started:.0f} s, {len(waits)} jobs, slowest push {max(waits):.2f} s"
        print(f"{step.__name__.replace('_', ' ')}: {result}", flush=True)
    print("no job was lost or ran twice, and the application saw no error")


if __name__ == "__main__":
    main()
