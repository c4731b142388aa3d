#!/usr/bin/env bash
# Lints the files that were added since the first release, tests included, and
# checks the types of those that are not tests. Its files, moved or not, are
# left as they are: unlinted.txt has today's paths of the files of 97e7f2b.
set -euo pipefail
cd "$(dirname "$0")/.."
go=${GO:-go}
source scripts/goflags.sh
tools=${XDG_CACHE_HOME:-$HOME/.cache}/atoll/tools
xargs git ls-files --error-unmatch -- <scripts/unlinted.txt >/dev/null ||
  { echo "lint: run this in a git checkout, and update scripts/unlinted.txt when you move or delete one of its files" >&2; exit 1; }
failed=0

# added lists the new files that match the patterns, committed or not.
added() {
  git ls-files --cached --others --exclude-standard -- "$@" | grep -vxFf <(cat scripts/unlinted.txt && git ls-files --deleted)
}

# without_tests passes on the names of source files.
without_tests() { grep -Ev '(^|/)(testdata|tests?)/|(^|/)test_|[._]test\.' || true; }

# by_package runs a checker that takes whole Go packages, and drops what it says
# about released files. Anything else that it prints, such as an error of its
# own, counts. A cached finding has the path of the checkout in which it was
# made, so directories are cut from a path until it names a file here.
by_package() {
  local out status=0
  out=$("$@" "${packages[@]}" 2>&1) || status=$?
  [ $status -eq 0 ] && return
  [ -n "$out" ] || out="$* ended with status $status"
  out=$(awk -F: 'FILENAME == ARGV[1] { released[$0] = 1; next }
    FILENAME == ARGV[2] { released[$0] = 0; next }
    /^(#|go: downloading)/ { next }
    /^[^ \t:]+\.go:[0-9]+/ {
      for (file = $1; !(file in released) && sub(/^[^\/]*\//, "", file);) {}
      old = file in released && released[file] && $0 !~ /\(compile\)$/
    }
    !/^([^ \t:]+\.go:[0-9]+|[ \t])/ { old = 0 }
    !old' scripts/unlinted.txt <(printf '%s\n' "${files[@]}") - <<<"$out")
  [ -z "$out" ] || { echo "$out"; failed=1; }
}

mapfile -t files < <(added '*.go')
if [ ${#files[@]} -gt 0 ]; then
  echo "lint: gofmt, vet and staticcheck on ${#files[@]} Go files"
  mapfile -t packages < <(dirname "${files[@]/#/./}" | grep -v /testdata | sort -u)
  unformatted=$("$($go env GOROOT)/bin/gofmt" -l "${files[@]}")
  [ -z "$unformatted" ] || { echo "gofmt would change: $unformatted"; failed=1; }
  by_package "$go" vet
  by_package "$go" tool staticcheck
fi

echo "lint: every test has a shard"
bash scripts/test.sh check || failed=1

echo "lint: types of the clients for macOS and Windows"
"$go" run ./scripts/portable . ./cbd ./mimei ./cmd/atoll || failed=1

# The tools for other languages are installed, into the user's cache, when there is a file for them.
mapfile -t files < <(added '*.js' '*.mjs')
if [ ${#files[@]} -gt 0 ]; then
  echo "lint: eslint and tsc on ${#files[@]} JavaScript files"
  modules=$tools/lint-js/node_modules
  wanted=(eslint@10 @eslint/js@10 globals@17 typescript@7 @types/node@26)
  if ! grep -qsxF "${wanted[*]}" "$tools/lint-js/installed"; then
    npm install --silent --no-save --prefix "$tools/lint-js" "${wanted[@]}"
    echo "${wanted[*]}" >"$tools/lint-js/installed"
  fi
  NODE_PATH=$modules "$modules/.bin/eslint" --config scripts/eslint.config.cjs "${files[@]}" || failed=1
  mapfile -t sources < <(printf '%s\n' "${files[@]}" | without_tests)
  if [ ${#sources[@]} -gt 0 ]; then
    # tsc follows imports into released files; only what it says of new ones counts.
    out=$("$modules/.bin/tsc" --checkJs --allowJs --noEmit --strict --target es2022 --module es2022 \
      --moduleResolution bundler --skipLibCheck --typeRoots "$modules/@types" --types node "${sources[@]}") || true
    if grep -F -e 'error TS5' -e 'error TS6' -f <(printf '%s(\n' "${sources[@]}") <<<"$out"; then failed=1; fi
  fi
fi

mapfile -t files < <(added '*.py')
if [ ${#files[@]} -gt 0 ]; then
  echo "lint: ruff and mypy on ${#files[@]} Python files"
  PATH=$PATH:$tools/lint-python/bin
  if ! command -v ruff >/dev/null || ! command -v mypy >/dev/null; then
    command -v micromamba >/dev/null || { echo "lint: install ruff and mypy, or micromamba" >&2; exit 1; }
    micromamba create -q -y -p "$tools/lint-python" -c conda-forge ruff mypy
  fi
  ruff check --quiet --no-cache "${files[@]}" || failed=1
  mapfile -t sources < <(printf '%s\n' "${files[@]}" | without_tests)
  if [ ${#sources[@]} -gt 0 ]; then
    mypy --disallow-untyped-defs --follow-imports=silent --ignore-missing-imports --cache-dir="$tools/lint-mypy" "${sources[@]}" || failed=1
  fi
fi

mapfile -t files < <(added '*.pm' '*.pl' '*.t')
if [ ${#files[@]} -gt 0 ]; then
  echo "lint: perlcritic on ${#files[@]} Perl files"
  command -v perlcritic >/dev/null || bash scripts/packages.sh libperl-critic-perl
  command -v perlcritic >/dev/null || { echo "lint: install perlcritic (Debian: libperl-critic-perl)" >&2; exit 1; }
  perlcritic --quiet --profile scripts/perlcriticrc "${files[@]}" || failed=1
fi
exit $failed
