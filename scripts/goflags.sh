# The Makefile and the scripts source this file. With one set of flags, the program and its tests share every
# compiled package, and -trimpath lets other checkouts share them too.
export CGO_ENABLED="${CGO_ENABLED:-0}"
GOFLAGS=$(${GO:-go} env GOFLAGS)
case " $GOFLAGS " in
*" -trimpath "*) ;;
*) GOFLAGS="${GOFLAGS:+$GOFLAGS }-trimpath" ;;
esac
export GOFLAGS
