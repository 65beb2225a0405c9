#!/usr/bin/env bash
# geth 1.17.8, Amsterdam: a contract that is created and destroyed in one transaction keeps its balance (EIP-8246).
# prestateTracer with diffMode still takes it for gone, so the diff debits the sender and credits nobody.
#
# Seen:
#   wei that the diff takes from accounts: 5, and gives to accounts: 0
#   balance of the contract in the next block: 5
#
# Needs Go and Python 3. Fails if the behaviour changes.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill ${node:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
GOBIN=$dir go install github.com/ethereum/go-ethereum/cmd/geth@v1.17.8
"$dir/geth" --dev --verbosity 0 dumpgenesis |
  python3 -c 'import json, sys; g = json.load(sys.stdin); g["config"]["amsterdamTime"] = 0; print(json.dumps(g))' >"$dir/genesis.json"
"$dir/geth" --datadir "$dir/data" --verbosity 0 init "$dir/genesis.json"
"$dir/geth" --dev --datadir "$dir/data" --ipcpath "$dir/ipc" --verbosity 0 &
node=$!
for _ in $(seq 300); do [ -S "$dir/ipc" ] && break || sleep 0.1; done

python3 - "$dir/ipc" <<'PYTHON'
import json, socket, sys

line = socket.socket(socket.AF_UNIX)
line.connect(sys.argv[1])
answers = line.makefile()

def ask(method, *params):
    line.sendall(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode())
    answer = json.loads(answers.readline())
    assert "result" in answer, answer
    return answer["result"]

SENDER, READER = ("0x" + digit * 40 for digit in "ab")
state = {SENDER: {"balance": "0x9"}, READER: {"code": "0x5f35315f5260205ff3"}}  # returns the balance of its argument
creation = {"from": SENDER, "value": "0x5", "input": "0x30ff"}  # ADDRESS SELFDESTRUCT

def trace(tracer, **config):
    return ask("debug_traceCall", creation, "latest", {"tracer": tracer, "tracerConfig": config, "stateOverrides": state})

diff = trace("prestateTracer", diffMode=True)
changes = [
    int(after["balance"], 16) - int(diff["pre"].get(address, {}).get("balance", "0x0"), 16)
    for address, after in diff["post"].items()
    if "balance" in after
]
taken, given = -sum(wei for wei in changes if wei < 0), sum(wei for wei in changes if wei > 0)
print(f"wei that the diff takes from accounts: {taken}, and gives to accounts: {given}")

read = {"to": READER, "input": "0x" + trace("callTracer")["to"][2:].zfill(64)}
blocks = ask("eth_simulateV1", {"blockStateCalls": [{"stateOverrides": state, "calls": [creation]}, {"calls": [read]}]}, "latest")
kept = int(blocks[1]["calls"][0]["returnData"], 16)
print(f"balance of the contract in the next block: {kept}")
assert (taken, given, kept) == (5, 0, 5), "the behaviour has changed"
PYTHON
