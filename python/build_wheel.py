"""Packs the package and a `kontiki` program into a wheel. `cargo xtask dist wheel` calls this."""

import argparse
import base64
import hashlib
import mmap
import os
import re
import struct
import tomllib
import zipfile
from pathlib import Path

SOURCE = Path(__file__).resolve().parent
# The wheel architecture for each `e_machine` of an ELF header.
MACHINES = {62: "x86_64", 183: "aarch64"}
SHT_GNU_VERNEED = 0x6FFFFFFE
# The oldest glibc for which pip knows a tag on both architectures.
GLIBC_MINOR_MIN = 17


def platform_tag(program: Path) -> str:
    """The PEP 600 tag: the architecture, and the newest glibc version that the program needs."""
    with program.open("rb") as file:
        header = file.read(64)
        machine = MACHINES.get(int.from_bytes(header[18:20], "little"))
        if not header.startswith(b"\x7fELF\x02\x01") or machine is None:
            raise SystemExit(f"{program} is not a Linux program for x86-64 or AArch64")
        with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as elf:
            table, size, count = struct.unpack_from("<Q10xHH", elf, 0x28)
            # The type, offset, size and link of each section.
            sections = [
                struct.unpack_from("<4xI16xQQI", elf, table + at * size) for at in range(count)
            ]
            tables = [sections[link] for kind, _, _, link in sections if kind == SHT_GNU_VERNEED]
            names = b"".join(elf[start : start + length] for _, start, length, _ in tables)
    minors = [int(minor) for minor in re.findall(rb"GLIBC_2\.(\d+)", names)]
    return f"manylinux_2_{max([GLIBC_MINOR_MIN, *minors])}_{machine}"


def metadata(version: str, licences: list[Path]) -> str:
    project = tomllib.loads((SOURCE / "pyproject.toml").read_text())["project"]
    fields = [
        "Metadata-Version: 2.4",
        "Name: kontiki",
        f"Version: {version}",
        f"Summary: {project['description']}",
        f"License-Expression: {project['license']}",
        *(f"License-File: {path.name}" for path in licences),
        f"Requires-Python: {project['requires-python']}",
        *(f"Requires-Dist: {dependency}" for dependency in project["dependencies"]),
        "Description-Content-Type: text/markdown",
    ]
    for extra, dependencies in project["optional-dependencies"].items():
        fields.append(f"Provides-Extra: {extra}")
        for one in dependencies:
            joint = " and" if ";" in one else ";"
            fields.append(f'Requires-Dist: {one}{joint} extra == "{extra}"')
    return "\n".join(fields) + "\n\n" + (SOURCE / "README.md").read_text()


def build(program: Path, directory: Path, notices: list[Path], compress: bool) -> Path:
    """Writes the wheel. The same inputs give the same bytes."""
    cargo = tomllib.loads((SOURCE.parent / "Cargo.toml").read_text())
    version = cargo["workspace"]["package"]["version"]
    stem, tag = f"kontiki-{version}", f"py3-none-{platform_tag(program)}"
    script, info = f"{stem}.data/scripts/kontiki", f"{stem}.dist-info"
    package = [*(SOURCE / "kontiki").glob("*.py"), SOURCE / "kontiki/py.typed"]
    files = {f"kontiki/{path.name}": path.read_bytes() for path in sorted(package)}
    files[script] = program.read_bytes()
    licences = [*sorted(SOURCE.parent.glob("LICENSE-*")), *notices]
    for path in licences:
        files[f"{info}/licenses/{path.name}"] = path.read_bytes()
    files[f"{info}/METADATA"] = metadata(version, licences).encode()
    description = f"Wheel-Version: 1.0\nGenerator: kontiki\nRoot-Is-Purelib: false\nTag: {tag}\n"
    files[f"{info}/WHEEL"] = description.encode()
    record = ""
    for name, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=")
        record += f"{name},sha256={digest.decode()},{len(content)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    directory.mkdir(parents=True, exist_ok=True)
    wheel = directory / f"{stem}-{tag}.whl"
    partial = wheel.with_suffix(".partial")
    with zipfile.ZipFile(partial, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (0o100755 if name == script else 0o100644) << 16
            entry.compress_type = zipfile.ZIP_DEFLATED if compress else zipfile.ZIP_STORED
            archive.writestr(entry, content)
    os.replace(partial, wheel)
    return wheel


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--no-compress", action="store_true", help="faster for a debug build")
    parser.add_argument(
        "--notices", type=Path, action="append", default=[], help="a further licence file"
    )
    args = parser.parse_args()
    print(build(args.program, args.directory, args.notices, not args.no_compress))


if __name__ == "__main__":
    main()
