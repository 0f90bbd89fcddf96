#!/bin/bash
# packages.sh [fetch]: prints the directory with petal's .deb and .rpm files, and with "fetch" builds them first.
set -euo pipefail
cd "$(dirname "$0")/../.."
[ "${1:-}" != fetch ] || make -s deb rpm >&2
ls bin/petal_*.deb bin/petal-[0-9]*.rpm >/dev/null
echo "$PWD/bin"
