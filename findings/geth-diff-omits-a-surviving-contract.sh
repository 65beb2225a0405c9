#!/usr/bin/env bash
# geth 1.17.8: prestateTracer with diffMode leaves out a contract that the transaction created and that stays, if
# that contract ran SELFDESTRUCT in a frame that was reverted. State that is rebuilt from such diffs lacks the contract.
#
# Seen:
#   plain:    nonce of the creator 2, new contracts in post: 1
#   reverted: nonce of the creator 2, new contracts in post: 0
#   code of the new contract in the next block: 2 bytes
#
# Needs Go and Python 3. Fails if the behaviour changes.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill ${node:-} 2>/dev/null; wait; rm -rf "$dir"' EXIT
GOBIN=$dir go install github.com/ethereum/go-ethereum/cmd/geth@v1.17.8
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

CREATOR, UNDOER, READER = ("0x" + digit * 40 for digit in "abc")
# Creates a contract whose code is CALLER SELFDESTRUCT, and passes its address to the undoer.
CREATE = "0x696133ff5f526002601ef35f52600a60165ff05f525f5f60205f5f73" + UNDOER[2:] + "5af100"
CALL_AND_REVERT = "0x5f5f5f5f5f5f355af15f5ffd"
RETURN_CODE_SIZE = "0x5f353b5f5260205ff3"

def state(undoer):
    return {CREATOR: {"code": CREATE, "nonce": "0x1"}, UNDOER: {"code": undoer}, READER: {"code": RETURN_CODE_SIZE}}

def created(name, undoer):
    options = {"tracer": "prestateTracer", "tracerConfig": {"diffMode": True}, "stateOverrides": state(undoer)}
    post = ask("debug_traceCall", {"to": CREATOR}, "latest", options)["post"]
    new = [address for address, account in post.items() if "code" in account]
    print(f"{name:9} nonce of the creator {post[CREATOR]['nonce']}, new contracts in post: {len(new)}")
    return new

[child] = created("plain:", "0x00")
missing = created("reverted:", CALL_AND_REVERT) == []
blocks = [
    {"stateOverrides": state(CALL_AND_REVERT), "calls": [{"to": CREATOR}]},
    {"calls": [{"to": READER, "input": "0x" + child[2:].zfill(64)}]},
]
size = int(ask("eth_simulateV1", {"blockStateCalls": blocks}, "latest")[1]["calls"][0]["returnData"], 16)
print(f"code of the new contract in the next block: {size} bytes")
assert missing and size == 2, "the behaviour has changed"
PYTHON
