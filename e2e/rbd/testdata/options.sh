#!/usr/bin/env bash
# Runs the rbd in PATH with options that change what a command means, in the forms that
# Proxmox, Cinder, ceph-csi and backup tools use. options.out is what Ceph 16.2 answers.
# It needs the pools rbd and p, both empty, and writes files to the working directory.
M=$((1 << 20))

# t shows a command line, its output and its status.
t() {
	echo "\$ rbd $*"
	rbd "$@" 2>/dev/null || echo "status $?"
}

# only shows what matches a pattern in the output of a command line.
only() {
	echo "\$ rbd ${*:2} | grep $1"
	rbd "${@:2}" 2>/dev/null | grep -oE "$1"
}

# quiet runs a command line that prepares others.
quiet() { rbd "$@" >/dev/null 2>error || cat error; }

le() {
	local i
	for ((i = 0; i < $1; i++)); do printf '%b' "\\x$(printf %02x $(($2 >> 8 * i & 255)))"; done
}

# change IMAGE FROM TO [w|z OFFSET LENGTH]... writes and discards, and takes the snapshot TO.
change() {
	local image=$1 from=$2 to=$3
	shift 3
	{
		echo "rbd diff v1"
		printf f && le 4 ${#from} && printf %s "$from"
		printf t && le 4 ${#to} && printf %s "$to"
		for (( ; $#; )); do
			printf %s "$1" && le 8 "$2" && le 8 "$3"
			[ "$1" = z ] || head -c "$3" /dev/zero | tr '\0' x
			shift 3
		done
		printf e
	} | quiet import-diff - "$image"
}

echo "# general options"
quiet pool init p
t -p p --auth_supported none -n client.admin --keyring /dev/null create --image-format 2 --size 18 a
t --id admin --auth-client-required=none --rbd-cache ls --debug-rbd 0 p
t --no-rbd-cache --rbd_validate_names false --log-to-stderr=false --rbd_default_pool p ls
t resize p/a --size 1 --allow-shrink=false
t ls --unknown-setting 1

echo "# pools and namespaces"
head -c 8192 /dev/zero | tr '\0' x >small
t namespace create p --namespace n
t create -p p --namespace n a --size 1
t import --pool p --dest-namespace n --order 20 --new-format --no-progress small b
t import --dest-pool p --image c - <small
t ls p --namespace n
only '"size":[0-9]+' info p/a --namespace n --format json
t -p p --namespace n rename p/b p/d
t mv p/n/d e
t ls p/n
t ls p

echo "# new images"
t create shared --size 1 --image-shared
only 'features: .+' info shared
t create set --size 1 --rbd_default_order 16 --rbd-default-features 1
only 'features: .+|order [0-9]+' info set
t cp set larger --object-size 4M
only 'order [0-9]+' info larger
t create bad --size 1 --image-format 3

echo "# whole objects"
quiet snap create p/a@s0
change p/a s0 s1 w 0 $((2 * M)) w $((4 * M)) 8192 w $((12 * M)) $((4 * M))
change p/a s1 s2 z $M 65536 w $((9 * M)) 4096 z $((12 * M)) $((4 * M)) w $((17 * M)) 4096
t diff --whole-object --format=json p/a@s1
t diff --whole-object --format=json --from-snap s1 p/a@s2
t diff --whole-object --from-snap s2 p/a

echo "# usage"
quiet create u --size 8
quiet snap create u@s0
change u s0 s1 w 0 $M
change u s1 s2 w $((4 * M)) 65536
t du --exact u --from-snap s1
t du --exact u@s1
t du --exact u@s2 --from-snap s1
t du --exact u --merge-snapshots
t du --exact u --from-snap none
only '"total_[a-z_]+":[0-9]+' du --exact --format json

echo "# snapshots"
t deep cp u@s1 deep
only '"name":"[a-z0-9]+"|"namespace":[^}]+}' snap ls deep --all --format json
t diff deep
id=$(rbd info u | sed -n 's/^\tid: //p')
snap=$(rbd snap ls u | awk '$2 == "s1" {print $1}')
quiet snap protect u --snap s1
quiet clone u@s1 child
rbd info --image-id "$id" | head -1
rbd info u --image-id "$id" 2>&1
rbd children u --snap-id "$snap"
rbd snap rm u@s2 --snap-id "$snap" 2>&1
t info --image-id 123456
only '"trash":[a-z]+' children u --all --format json
t snap rm u@s1
t snap rm u@s1 --force
only 'parent|format: 2' info child
t diff child
t snap rm u@s0 --snap s2
only ' s[0-9] ' snap ls u
rbd snap rm --image-id "$id" --snap-id "$(rbd snap ls u | awk '$2 == "s2" {print $1}')" 2>/dev/null
t snap ls u --format json
t object-map check u@none
t ls p --format xml --pretty-format
quiet trash mv larger
rbd trash ls -al | awk '{print $2}'
