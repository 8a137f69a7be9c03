"""One recipe builds all packages of a release. They have one version, and a program that can back up to S3."""

import filecmp
import json
import os
import zipfile
from pathlib import Path

from installed import VERSION, backs_up_to_s3, building
from stage import DEPLOY, HERE, REPOSITORY, needs, run

os.environ["PATH"] += f"{os.pathsep}{REPOSITORY}/target/kubernetes/bin"
needs("debootstrap", "dpkg-shlibdeps", "helm", "perl", root=True)
# These packages are not optimised, so they must not lie where a release is expected. The image's base is worth keeping.
Path("packages").mkdir()
for base in REPOSITORY.glob("target/packages/debian*.tar"):
    run("cp", "-p", base, "packages")
run(DEPLOY / "package", "all", env=building() | {"NBOS_PACKAGES": str(HERE / "packages")})
release = HERE / "packages/release"
files = [next(release.glob(f"nbos?{VERSION}{end}")) for end in ("_*.deb", "-image.tar", ".tgz", "-*manylinux*.whl", "-wheels.tar")]
checked = run("sha256sum", "--check", "SHA256SUMS", cwd=release).stdout
assert set(checked.splitlines()) == {f"{file.name}: OK" for file in files}
deb, image, chart, wheel, _ = files

assert run("dpkg-deb", "--field", deb, "Version").stdout.strip() == VERSION
assert f"appVersion: {VERSION}\n" in run("helm", "show", "chart", chart).stdout
assert json.loads(run("tar", "-xOf", image, "manifest.json").stdout)[0]["RepoTags"] == [f"localhost/nbos:{VERSION}"]
run("dpkg-deb", "--extract", deb, "deb")
notice = Path("deb/usr/share/doc/nbos/NOTICE").read_bytes()
assert b"\nopenraft " in notice and notice == zipfile.ZipFile(wheel).read(f"nbos-{VERSION}.dist-info/licenses/NOTICE")
run("sh", "-c", 'tar -xOf "$0" layer.tar | tar -xf - ./usr/bin/nbos', image)
assert filecmp.cmp("usr/bin/nbos", "deb/usr/bin/nbos", shallow=False)
backs_up_to_s3(HERE / "usr/bin/nbos")

# needrestart runs the file as Perl, and spares each unit whose pattern has a false value.
spared = """$nrconf{override_rc} = $rules = {qr(^dbus) => 0}; do "./deb/etc/needrestart/conf.d/nbos.conf";
for $unit (@ARGV) { print "$unit " if grep { $unit =~ $_ && !$rules->{$_} } keys %{$nrconf{override_rc}} }"""
units = ["dbus.service", *(unit.name for unit in Path("deb").rglob("*.service"))]
assert len(units) == 3 and run("perl", "-e", spared, *units, "other.service").stdout.split() == units
