from packaging.requirements import Requirement
from packaging.version import Version
need = Requirement("tool[fast]>=2.1,<4; os_name == 'posix'")
releases = {Version(it): it for it in ("2.0", "2.5", "3.0rc1", "4.0")}
allowed = need.specifier
allowed.prereleases = True
print(list(need.specifier.filter(releases)), need.specifier is allowed)
need.extras.add("docs")
print(need, need.marker.evaluate({"os_name": "nt"}), releases[Version("2.5.0")])
