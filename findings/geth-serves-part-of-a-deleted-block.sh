#!/usr/bin/env bash
# geth 1.17.11: a block that was reorged out is deleted once its height is finalized, but stays in geth's caches.
# Reads of other blocks evict it from the block cache before the header cache, and the methods then disagree.
#
# Seen, for the same hash:
#   eth_getBlockByHash: null
#   eth_getHeaderByHash: block 0x1
#   eth_getBlockReceipts: header found, but block body is missing
#
# Needs Go and Python 3, and waits about a minute for geth's freezer. Fails if the behaviour changes.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill ${node:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
GOBIN=$dir go install github.com/ethereum/go-ethereum/cmd/geth@v1.17.11
"$dir/geth" --dev --verbosity 0 dumpgenesis | python3 -c '
import json, sys
genesis = json.load(sys.stdin)
genesis["config"] = {key: value for key, value in genesis["config"].items() if not key.endswith("Time")}
print(json.dumps(genesis))' >"$dir/genesis.json"
"$dir/geth" --datadir "$dir/data" --verbosity 0 init "$dir/genesis.json"
"$dir/geth" --datadir "$dir/data" --ipcpath "$dir/ipc" --verbosity 0 --syncmode full --networkid 1337 \
  --nodiscover --nat none --maxpeers 0 --port 0 --authrpc.port 0 &
node=$!
for _ in $(seq 300); do [ -S "$dir/ipc" ] && break || sleep 0.1; done

python3 - "$dir/ipc" <<'PYTHON'
import json, socket, sys, time

connection = socket.socket(socket.AF_UNIX)
connection.connect(sys.argv[1])
responses = connection.makefile()
ZERO = "0x" + "00" * 32
BLOCKS = 300  # geth caches 256 blocks and 512 headers

def call(method, *params):
    connection.sendall(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode())
    response = json.loads(responses.readline())
    return response["error"]["message"] if "error" in response else response["result"]

def choose(head, finalized=ZERO, attributes=None):
    state = {"headBlockHash": head, "safeBlockHash": finalized, "finalizedBlockHash": finalized}
    return call("engine_forkchoiceUpdatedV1", state, attributes)

def build(parent, timestamp):
    attributes = {"timestamp": hex(timestamp), "prevRandao": ZERO, "suggestedFeeRecipient": ZERO[:42]}
    payload = call("engine_getPayloadV1", choose(parent, attributes=attributes)["payloadId"])
    assert call("engine_newPayloadV1", payload)["status"] == "VALID"
    return payload["blockHash"]

genesis = call("eth_getBlockByNumber", "0x0", False)["hash"]
side, head = build(genesis, 1), build(genesis, 2)
choose(side)
for timestamp in range(3, BLOCKS + 2):
    head = build(head, timestamp)
assert call("eth_getBlockByHash", side, False)["hash"] == call("eth_getHeaderByHash", side)["hash"] == side
choose(head, finalized=head)

for _ in range(40):
    time.sleep(5)
    for number in range(BLOCKS):
        call("eth_getBlockByNumber", hex(number), False)
    if (block := call("eth_getBlockByHash", side, False)) is None:
        break
header, receipts = call("eth_getHeaderByHash", side), call("eth_getBlockReceipts", side)
print("eth_getBlockByHash:", json.dumps(block))
print("eth_getHeaderByHash:", header and f"block {header['number']}")
print("eth_getBlockReceipts:", receipts)
assert block is None and header and receipts == "header found, but block body is missing", "the behaviour has changed"
PYTHON
