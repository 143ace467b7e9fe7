# Sourced by package.sh: Debian's libraries for another architecture than that of this machine. Those of the cross
# compiler would be at hand, but they get no security updates, and the image contains them.
#
#   download_libraries           unpacks the current packages in $system_root; needs no root
#   foreign_package LIBRARY      the file of the package with this library

download_libraries() {
    local state="$work/apt" package
    local apt=(apt-get -qq -o "Dir::State::Lists=$state" -o "Dir::Cache=$state" -o Dir::State::Status=/dev/null)
    apt+=(-o "APT::Architecture=$architecture" -o "APT::Architectures=$architecture" -o "APT::Sandbox::User=$(id -un)")

    echo "== downloading: the libraries of Debian for $architecture"
    mkdir -p "$state/partial" "$system_root"
    if ! { "${apt[@]}" update && (cd "$state" && "${apt[@]}" download libc6 libgcc-s1 libstdc++6 gcc-12-base); }; then
        fail "apt-get cannot download libc6 for $architecture; build on Debian 12, with a mirror that has this architecture"
    fi

    for package in "$state"/*.deb; do
        dpkg-deb --vextract "$package" "$system_root" >"$package.files"
    done
}

foreign_package() {
    local list
    list="$(grep --files-with-matches --fixed-strings "/$tuple/$1" "$work/apt"/*.files)"
    echo "${list%.files}"
}
