#!/usr/bin/env bash
# Compiles test programs without optimization, and checks them with clippy on the way, where it is installed: each crate has
# a test program, so that is all code. Cargo calls this in place of rustc for the crates of the workspace
# (RUSTC_WORKSPACE_WRAPPER). A profile cannot do it: with another one, all dependencies would compile a second time. In
# bash, because other shells drop variables with a hyphen, such as CARGO_BIN_EXE_portolan-chaos.
rustc=$1
shift
# The model of deletion and the checkers of histories compute more than they compile.
case "${CARGO_PKG_NAME:-} $* " in
    "portolan-meta --crate-name it "* | *" --crate-name portolan_chaos_tests "*) level=1 ;;
    *) level=0 ;;
esac
# Without optimization, rustc also enables the debug assertions of the standard library. They slow down each loop over a
# slice, and only find errors in unsafe code.
flags=(-C "opt-level=$level" -C debug-assertions=off)
for argument in "$@"; do
    if [ "$argument" = --test ]; then
        if command -v clippy-driver >/dev/null; then exec clippy-driver "$rustc" "$@" "${flags[@]}"; fi
        exec "$rustc" "$@" "${flags[@]}"
    fi
done
exec "$rustc" "$@"
