# Clients that push and pull until stop_load. None of them repeats a request.

push_and_pull() { push "load/app:$1" && pull "load/app:$1"; }

# Keeps its connection for many requests.
poll() {
    curl --silent --show-error --fail --fail-early --max-time 20 --rate 20/s --output /dev/null \
        "https://$REGISTRY/v2/load/app/manifests/first?n=[1-40]"
}

# repeat NAME FUNCTION: writes a line to load/NAME.ok for each success.
repeat() {
    local round=0 output
    until [ -e load/end ]; do
        round=$((round + 1))
        if output="$("$2" "$1-$round" 2>&1)"; then
            echo "$round" >>"load/$1.ok"
        else
            echo "$(date +%T) $1: $output" >>load/failures
        fi
        sleep 0.2
    done
}

# start_load PORT...: returns when each client has succeeded once.
start_load() {
    local port client
    mkdir load
    push load/app:first
    portolan role grant load anyone reader
    for port in "$@"; do
        export REGISTRY="registry.example.org:$port"
        portolan login "$REGISTRY" -u admin --password-stdin <password
        for client in push_and_pull poll; do
            repeat "$client-$port" "$client" >/dev/null 2>&1 &
            echo $! >>load/clients
            eventually test -s "load/$client-$port.ok"
        done
    done
}

has_more_lines() { [ "$(wc -l <"$1")" -gt "$2" ] || [ -e load/failures ]; }

# Lets each client begin and finish one more round first.
stop_load() {
    local file pid
    for file in load/*.ok; do eventually has_more_lines "$file" $(($(wc -l <"$file") + 1)) >/dev/null; done
    touch load/end
    for pid in $(<load/clients); do eventually has_ended "$pid" >/dev/null; done

    wc -l load/*.ok
    [ ! -e load/failures ] || fail "$(<load/failures)"
}
