"""Writes the SBOM of portolan and the licences of its components.

    sbom.py VERSION REGISTRY SBOM LICENSES [ZIG ZIG-VERSION LLVM-VERSION] < LIST

LIST has the lines of `cargo tree --prefix none --format '{p}|{l}|{r}'`, and REGISTRY is the folder into which cargo
unpacks crates. ZIG is the folder of zig, if it has linked its libraries into the program.
The same list gives the same bytes.
"""

import json
import os
import pathlib
import re
import sys
import time
import typing
import urllib.parse

# Libraries in C and C++ that crates contain. The version is in that of the crate: lz4-sys 1.11.1+lz4-1.10.0.
BUNDLED = {
    "librocksdb-sys": ("rocksdb", "facebook/rocksdb", "Apache-2.0 OR GPL-2.0-only", "rocksdb"),
    "zstd-sys": ("zstd", "facebook/zstd", "BSD-3-Clause OR GPL-2.0-only", "zstd"),
    "lz4-sys": ("lz4", "lz4/lz4", "BSD-2-Clause", "liblz4"),
}
LICENSE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)", re.IGNORECASE)


class Runtime(typing.NamedTuple):
    """A library that the compiler links into the program."""

    name: str
    version: str
    purl: str
    license_: str
    license_file: pathlib.Path


def runtimes_of_zig(folder: str, zig_version: str, llvm_version: str) -> list[Runtime]:
    home = pathlib.Path(folder)
    found = [Runtime("zig compiler_rt", zig_version, f"pkg:github/ziglang/zig@{zig_version}", "MIT", home / "LICENSE")]
    for name, path in [("libc++", "libcxx"), ("libc++abi", "libcxxabi"), ("libunwind", "libunwind")]:
        purl = f"pkg:github/llvm/llvm-project@llvmorg-{llvm_version}#{path}"
        license_file = home / "lib" / path / "LICENSE.TXT"
        found.append(Runtime(name, llvm_version, purl, "Apache-2.0 WITH LLVM-exception", license_file))
    return found


def crates(lines):
    """Name, version, licence and repository of each crate, without those of portolan itself, which have a path."""
    found = set()
    for line in lines:
        package, license_, repository = line.rstrip("\n").removesuffix(" (*)").split("|")
        name, version, *rest = package.split(" ")
        if not rest:
            # Older crates separate alternatives with a slash.
            found.add((name, version.removeprefix("v"), re.sub(r"\s*/\s*", " OR ", license_), repository))
    return sorted(found)


def component(name, version, purl, license_, repository):
    entry = {"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl}
    if license_:
        entry["licenses"] = [{"expression": license_}]
    if repository:
        entry["externalReferences"] = [{"type": "vcs", "url": repository}]
    return entry


def components(found):
    for name, version, license_, repository in found:
        purl = f"pkg:cargo/{name}@{urllib.parse.quote(version, safe='')}"
        yield component(name, version, purl, license_, repository)
        if name in BUNDLED:
            library, project, license_, _ = BUNDLED[name]
            version = re.search(r"\d[\d.]*$", version).group()
            purl = f"pkg:github/{project}@v{version}"
            yield component(library, version, purl, license_, f"https://github.com/{project}")


def sbom(version, found, runtimes):
    created = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(int(os.environ["SOURCE_DATE_EPOCH"])))
    product = {"type": "application", "bom-ref": "portolan", "name": "portolan", "version": version}
    product["licenses"] = [{"license": {"id": "Apache-2.0"}}]
    linked = [component(runtime.name, runtime.version, runtime.purl, runtime.license_, None) for runtime in runtimes]
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"timestamp": created, "component": product},
        "components": [*components(found), *linked],
    }


def licenses(found, registry, runtimes):
    """Each text once, with the crates that have it."""
    texts, without = {}, []
    for name, version, license_, _ in found:
        folders = list(registry.glob(f"*/{name}-{version}"))
        if not folders:
            sys.exit(f"{registry} lacks {name} {version}; run `cargo fetch`")
        folder = folders[0]
        files = [file for file in folder.iterdir() if LICENSE_FILE.match(file.name) and file.is_file()]
        if name in BUNDLED:
            files += [file for file in (folder / BUNDLED[name][3]).iterdir() if LICENSE_FILE.match(file.name)]
        if not files:
            without.append(f"{name} {version}: {license_}")
        for file in sorted(files):
            text = file.read_text(errors="replace").strip()
            # Copies of a licence differ in their spaces.
            users, _ = texts.setdefault(" ".join(text.split()), ([], text))
            if f"{name} {version}" not in users:
                users.append(f"{name} {version}")
    for runtime in runtimes:
        texts[runtime.name] = ([f"{runtime.name} {runtime.version}"], runtime.license_file.read_text().strip())
    yield "The program portolan contains the following libraries.\n"
    for users, text in texts.values():
        yield f"{'=' * 80}\n{', '.join(users)}\n{'=' * 80}\n\n{text}\n"
    yield "These libraries have no file with their licence:\n\n" + "\n".join(without) + "\n"


def main():
    version, registry, sbom_file, licenses_file, *zig = sys.argv[1:]
    runtimes = runtimes_of_zig(*zig) if zig else []
    found = crates(sys.stdin)
    pathlib.Path(sbom_file).write_text(json.dumps(sbom(version, found, runtimes), indent=1) + "\n")
    pathlib.Path(licenses_file).write_text("\n".join(licenses(found, pathlib.Path(registry), runtimes)))


main()
