#!/usr/bin/env bash
# op-geth 1.101702.3: debug_accountRange gives the key of the next page in base64, and takes that key only in hex.
# So a loop that passes `next` back works until the state has a second page.
#
# Seen:
#   next as given: invalid argument 1: json: cannot unmarshal hex string without 0x prefix into Go value of type hexutil.Bytes
#   next from base64 to hex: 2 further accounts
#
# Needs Go 1.26 and Python 3. Fails if the behaviour changes.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill ${node:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
geth=github.com/ethereum/go-ethereum
printf '%s\n' 'module finding' 'go 1.26' "require $geth v1.17.2" \
  "replace $geth => github.com/ethereum-optimism/op-geth v1.101702.3" > "$dir/go.mod"
go build -C "$dir" -mod=mod -buildvcs=false -o geth $geth/cmd/geth
"$dir/geth" --dev --datadir "$dir/data" --ipcpath "$dir/ipc" --verbosity 0 &
node=$!
for _ in $(seq 600); do [ -S "$dir/ipc" ] && break || sleep 0.1; done

python3 - "$dir/ipc" <<'PYTHON'
import base64, json, socket, sys

def page(start):
    with socket.socket(socket.AF_UNIX) as line:
        line.connect(sys.argv[1])
        call = {"jsonrpc": "2.0", "id": 1, "method": "debug_accountRange", "params": ["latest", start, 2, True, True, True]}
        line.sendall(json.dumps(call).encode())
        return json.loads(line.makefile().readline())

first = page("0x")["result"]
refusal = page(first["next"])["error"]["message"]
print("next as given:", refusal)
second = page("0x" + base64.b64decode(first["next"]).hex())["result"]
further = len(second["accounts"].keys() - first["accounts"].keys())
print("next from base64 to hex:", further, "further accounts")
assert "without 0x prefix" in refusal and further == 2, "the behaviour has changed"
PYTHON
