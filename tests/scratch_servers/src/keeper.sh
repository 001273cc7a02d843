# Keeps a server until its standard input ends: keeper FOLDER SCRIPT USER PORT VARIABLE=VALUE...
# Commands, one per line, each acknowledged with `done`: start with more variables, kill.
trap '' HUP INT TERM
folder=$1 script=$2 port=$4
shift 4
home=$(dirname "$script")/../.provision/$(basename "$script")
mkdir -p "$home"
end() { [ -z "$server" ] || { kill -9 "$server"; wait "$server"; server=; } 2>/dev/null; }
while read -r command more; do
    case $command in
    start)
        flock "$home" "$script" provision "$home" >>"$folder/log" 2>&1 </dev/null && {
            env "$@" $more "$script" run "$home" "$port" "$folder/data" >>"$folder/log" 2>&1 </dev/null &
            server=$!
            echo "$server" >"$folder/pid"
        }
        ;;
    kill) end ;;
    esac && echo done || { echo failed; cat "$folder/log" >&2; }
done
end
rm -rf "$folder"
