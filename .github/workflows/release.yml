# Builds, tests, signs and publishes a release. The tag is the version in Cargo.toml, such as v0.6.0.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read

jobs:
  checks:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - name: Compare the tag with the version
        run: |
          version="$(cargo metadata --no-deps --format-version 1 | jq -r '.packages[] | select(.name == "portolan").version')"
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "The tag of this version is v$version." >&2; exit 1; }
      - name: Check the libraries for advisories
        run: cargo install --locked --version 0.19.0 cargo-deny && cargo deny --locked check advisories

  arm64:
    needs: checks
    runs-on: ubuntu-24.04-arm
    steps:
      - uses: actions/checkout@v4
      - run: deploy/test.sh

  packages:
    needs: checks
    runs-on: ubuntu-24.04
    # The image gets its libraries from Debian 12. The tests start containers of their own.
    container: { image: "rust:1.100-bookworm", options: --privileged --volume /tmp }
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup target add aarch64-unknown-linux-gnu && deploy/package.sh --target all --output dist
      - run: PORTOLAN_PORTABLE_PACKAGES=dist deploy/test.sh platforms
      - uses: actions/upload-artifact@v4
        with: { name: packages, path: dist }

  publish:
    needs: [arm64, packages]
    runs-on: ubuntu-24.04
    permissions: { contents: write, packages: write, id-token: write }
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { name: packages, path: dist }
      - uses: sigstore/cosign-installer@v4.0.0
      - name: Publish and sign the image
        run: |
          image="ghcr.io/${GITHUB_REPOSITORY,,}"
          version="${GITHUB_REF_NAME#v}"
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          skopeo copy --all --preserve-digests --digestfile digest \
            "oci-archive:dist/portolan-$version.oci.tar" "docker://$image:$version"
          cosign sign --yes "$image@$(cat digest)"
      - name: Pack the chart, with that image as its default
        run: |
          IMAGE="ghcr.io/${GITHUB_REPOSITORY,,}" yq --inplace '.image.repository = strenv(IMAGE)' deploy/chart/values.yaml
          helm package deploy/chart --destination dist
      - name: Sign and publish the files
        working-directory: dist
        run: |
          sha256sum --check SHA256SUMS
          sha256sum -- portolan*.tgz >>SHA256SUMS
          cosign sign-blob --yes --bundle SHA256SUMS.sigstore.json SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes ./*
