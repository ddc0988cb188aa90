# shellcheck shell=bash disable=SC2034,SC2154
# Builds a static agent for musl, without optimization. Source it after lib.sh.
musl=x86_64-unknown-linux-musl
musl_build=(cargo build --locked --ignore-rust-version --target "$musl" -p chitchat-agent)
musl_agent="$CARGO_TARGET_DIR/$musl/debug/chitchat"
# A build for users has this source of entropy.
unset AWS_LC_SYS_NO_JITTER_ENTROPY

# conda-forge has no standard library for musl, so it is built from source, and linked with Debian's libraries.
build_with_own_std() {
    use_cross_rust
    local libraries="$cache/musl-libraries"
    if [ ! -e "$libraries/libunwind.a" ]; then
        (cd "$scratch" && apt-get update -qq && apt-get download -qq libunwind-14-dev && dpkg-deb -x libunwind*.deb unwind)
        local unwinder="$scratch/unwind/usr/lib/llvm-14/lib/libunwind.a"
        # The unwinder was compiled for glibc, and calls this function of it only to print fatal errors.
        echo 'int __fprintf_chk(void) { return 0; }' | musl-gcc -x c -c -o "$scratch/fprintf.o" -
        ar rs "$unwinder" "$scratch/fprintf.o"
        install -D -m 644 -t "$libraries" "$unwinder"
    fi
    CARGO_TARGET_X86_64_UNKNOWN_LINUX_MUSL_LINKER=musl-gcc \
        RUSTFLAGS="-C link-self-contained=no -C relocation-model=static -L $libraries" "${musl_build[@]}" -Zbuild-std
}

build_musl_agent() {
    [ "$(uname -m)" = x86_64 ] || fail "this part needs x86-64"
    from_debian musl-gcc musl-tools
    if has micromamba; then
        build_with_own_std
    else
        rustup target add "$musl"
        "${musl_build[@]}"
    fi
}
