"""The tarball. Below its one directory it has the layout of /usr/local."""

from archive import Archiver, File, below
from contents import UNIT, Contents, manual


def pack(contents: Contents, archiver: Archiver) -> tuple[str, bytes]:
    target = contents.binary.linkage.target
    name = f"klamm-{contents.binary.version}-{target.system}-{target.machine}"
    files = {
        "bin/klamm": contents.program,
        "share/bash-completion/completions/klamm": contents.completions["bash"],
        "share/zsh/site-functions/_klamm": contents.completions["zsh"],
        "share/fish/vendor_completions.d/klamm.fish": contents.completions["fish"],
        **below("share/man/man1", contents.pages),
        **below("share/doc/klamm", contents.licences | manual()),
    }
    if target.is_linux:
        files["lib/systemd/system/klamm.service"] = File(UNIT.read_bytes())
    return f"{name}.tar.gz", archiver.tar_gz(below(name, files))
