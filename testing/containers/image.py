"""Images as folders: the last stage of deploy/Dockerfile, and stand-ins for MinIO's and PostgreSQL's.

The base is a few programs of this machine. The tests have one user id, so a file that is not the image's user's has no write permission
instead of another owner.
"""

import json
import shlex
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from dockerfile import stages

CHECKOUT = Path(__file__).resolve().parents[2]
# Each is in debian:bookworm-slim. A script that needs another one fails here.
PROGRAMS = "awk base64 bash cat cut env grep head hostname paste perl sed sleep sort tr true".split()
FOLDERS = "dev proc root usr/bin usr/sbin usr/local/bin etc var/lib".split()
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# What the entry point of the image `postgres` does with its variables.
POSTGRES_ENTRY = """
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  initdb --username "$POSTGRES_USER" --pwfile <(echo "$POSTGRES_PASSWORD") --encoding UTF8 --no-sync
  echo "host all all all scram-sha-256" >> "$PGDATA/pg_hba.conf"
  echo "CREATE DATABASE $POSTGRES_USER" | postgres --single postgres
fi
exec postgres -c 'listen_addresses=*'
"""


@dataclass
class Image:
    root: Path
    env: dict[str, str] = field(default_factory=lambda: {"PATH": PATH, "HOME": "/root"})
    entrypoint: list[str] = field(default_factory=list)
    user: int = 0
    workdir: str = "/"
    exposed: list[int] = field(default_factory=list)
    # The Debian packages that the Dockerfile installs. The libraries of this machine stand in for them.
    packages: list[str] = field(default_factory=list)
    # Files that are too large to copy, by their path in the image.
    mounted: dict[str, Path] = field(default_factory=dict)

    def path(self, inside: str) -> Path:
        return self.root / inside.lstrip("/")


def base(root: Path) -> Image:
    image = Image(root)
    for folder in [*FOLDERS, "tmp"]:
        image.path(folder).mkdir(parents=True)
    image.path("bin").symlink_to("usr/bin")
    image.path("dev/fd").symlink_to("/proc/self/fd")
    for name in PROGRAMS:
        shutil.copy(f"/usr/bin/{name}" if Path(f"/usr/bin/{name}").exists() else f"/bin/{name}", image.path("usr/bin"))
    shutil.copy(shutil.which("dash") or "/bin/sh", image.path("usr/bin/sh"))
    image.path("etc/nsswitch.conf").write_text("hosts: files\n")
    return image


def of_program(root: Path, program: Path) -> Image:
    """An image whose entry point is this program."""
    image = base(root)
    image.mounted[f"/usr/bin/{program.name}"] = program
    image.entrypoint = [program.name]
    return image


def of_postgres(root: Path, prefix: Path) -> Image:
    """A stand-in for the image `postgres`, from the installation in `prefix`."""
    image, data = base(root), "/var/lib/postgresql/data"
    image.mounted[str(prefix)] = prefix
    image.env |= {"PATH": f"{prefix}/bin:{PATH}", "PGDATA": data}
    image.entrypoint, image.user = ["bash", "-ec", POSTGRES_ENTRY], 999
    image.path("etc/passwd").write_text(f"postgres:x:{image.user}:{image.user}::/var/lib/postgresql:/bin/bash\n")
    image.path(data).mkdir(0o700, parents=True)
    return image


def build(root: Path, binary: Path) -> Image:
    """Follows the Dockerfile, with `binary` for what its first stage compiles. What it does not understand is an error."""
    image, owned = base(root), {root / "tmp"}
    stage = stages(CHECKOUT / "deploy/Dockerfile")[""]
    assert stage.base == "debian:bookworm-slim"
    for name, rest in stage.instructions:
        match name, shlex.split(rest):
            case "RUN", ["klamm", "--version"]:
                subprocess.run([image.mounted["/usr/local/bin/klamm"], "--version"], check=True)
            case "RUN", _:
                for command in rest.split("&&"):
                    owned |= run(image, shlex.split(command))
            case "COPY", ["--from=binary", source, target]:
                image.mounted[target + Path(source).name if target.endswith("/") else target] = binary
            case "COPY", ["--chown=klamm", *sources, target]:
                owned |= copy(image, sources, target)
            case "COPY", [*sources, target]:
                copy(image, sources, target)
            case "USER", [user]:
                image.user = int(user)
            case "WORKDIR", [folder]:
                image.workdir = folder
            case "ENV", pairs:
                image.env |= dict(pair.split("=", 1) for pair in pairs)
            case "EXPOSE", ports:
                image.exposed += map(int, ports)
            case "ENTRYPOINT", _:
                image.entrypoint = json.loads(rest)
            case _:
                raise NotImplementedError(f"{name} {rest}")
    for path in {root, *root.rglob("*")} - owned:
        if not path.is_symlink():
            path.chmod(path.stat().st_mode & ~0o222)
    return image


def run(image: Image, command: list[str]) -> set[Path]:
    """The effect of a command of RUN. Returns the folders that it gives to the user."""
    match command:
        case ["apt-get", "install", "-y", "--no-install-recommends", *packages]:
            image.packages += packages
            folders: list[str] = []
        case ["apt-get", "update"] | ["rm", "-rf", "/var/lib/apt/lists/*"]:
            folders = []
        case ["useradd", "--system", "--uid", _, "--create-home", "--home-dir", home, "klamm"]:
            image.env["HOME"], folders = home, [home]
        case ["install", "-d", "-o", "klamm", *named]:
            folders = named
        case _:
            raise NotImplementedError(f"RUN {shlex.join(command)}")
    for folder in folders:
        image.path(folder).mkdir(parents=True, exist_ok=True)
    return {image.path(folder) for folder in folders}


def copy(image: Image, sources: list[str], target: str) -> set[Path]:
    is_folder = target.endswith("/")
    assert is_folder or len(sources) == 1, f"COPY of several files to {target} needs a slash at its end"
    (image.path(target) if is_folder else image.path(target).parent).mkdir(parents=True, exist_ok=True)
    return {Path(shutil.copy(CHECKOUT / source, image.path(target))) for source in sources}
