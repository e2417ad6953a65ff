# Installs the tools for tests on Docker and Kubernetes. It needs root on Debian, and exits with 77 if it cannot get a tool.
cache=${ENGINE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ottla-engines}

skip() {
    echo "skipped: $*" >&2
    exit 77
}

# Runs a function that installs tools. Other runs wait for it, because they share the cache.
install_with() { # FUNCTION
    unshare --mount true || skip 'cannot create namespaces'
    mkdir -p "$cache"
    { flock 9; "$1" 9>&-; } 9> "$cache/lock"
}

need_debian() { # PACKAGE...
    dpkg -s "$@" &> /dev/null && return
    # With RUNLEVEL=1, the packages start no service of their own, except under systemd.
    { apt-get update && RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive \
        apt-get install -y --no-install-recommends -o DPkg::Lock::Timeout=300 "$@"; } > /dev/null || skip "cannot install $*"
}

need_conda() { # FOLDER PACKAGE...
    [[ -e $cache/$1/complete ]] && return
    micromamba create -y -q -p "$cache/$1" -c conda-forge "${@:2}" > /dev/null || skip "cannot install ${*:2}"
    touch "$cache/$1/complete"
}

# Writes $cache/debian-PACKAGES.tar, a minimal Debian that stands in for a base image.
need_debian_root() { # PACKAGES, with commas between them
    local mirror root
    [[ -e $cache/debian-$1.tar ]] && return
    need_debian debootstrap
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    [[ -n $mirror ]] || skip 'apt knows no mirror of Debian: run apt-get update'
    root=$(mktemp -d "$cache/root-XXXXXX")
    chmod 755 "$root"
    unshare --mount debootstrap --variant=minbase --include="$1" bookworm "$root" "$mirror" > /dev/null ||
        { rm -rf --one-file-system "$root"; skip 'cannot download Debian'; }
    # Without sources, apt-get succeeds offline for packages that are installed.
    rm -f "$root"/{etc/apt/sources.list,var/lib/apt/lists/*_*,var/cache/apt/archives/*.deb}
    tar -C "$root" -cf "$root.tar" .
    mv "$root.tar" "$cache/debian-$1.tar"
    rm -rf --one-file-system "$root"
}
