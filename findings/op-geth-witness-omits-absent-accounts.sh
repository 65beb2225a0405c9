#!/usr/bin/env bash
# op-geth 1.101702.3: debug_executionWitness has the trie nodes of an account that a block reads, but not the nodes
# which prove that a read account does not exist. A block that reads such an account cannot be verified from its witness.
#
# Seen:
#   existing accounts: 9 read, 0 without their proof in the witness
#   absent accounts: 20 read, 13 without their proof in the witness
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
import json, socket, sys, time

line = socket.socket(socket.AF_UNIX)
line.connect(sys.argv[1])
answers = line.makefile()

def ask(method, *params):
    line.sendall(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode())
    answer = json.loads(answers.readline())
    assert "result" in answer, answer
    return answer["result"]

def unproven(name, numbers):
    addresses = [f"{number:040x}" for number in numbers]
    parent = ask("eth_blockNumber")
    reads = "".join(f"73{address}3150" for address in addresses)  # PUSH20, BALANCE, POP
    ask("eth_sendTransaction", {"from": ask("eth_accounts")[0], "input": "0x" + reads})
    for _ in range(600):
        if ask("eth_blockNumber") != parent:
            break
        time.sleep(0.1)
    nodes = set(ask("debug_executionWitness", hex(int(parent, 16) + 1))["state"])
    count = sum(not nodes.issuperset(ask("eth_getProof", "0x" + a, [], parent)["accountProof"]) for a in addresses)
    print(f"{name} accounts: {len(addresses)} read, {count} without their proof in the witness")
    return count

# The genesis of --dev gives each precompile one wei.
assert unproven("existing", range(1, 10)) == 0 and unproven("absent", range(1000, 1020)) > 0, "the behaviour has changed"
PYTHON
