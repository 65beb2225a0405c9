// The peer of blocks.bench.ts: geth's own state processor over a flat state in memory. It reads orders as JSON from
// standard input, and answers each with the microseconds of CPU that it took.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/big"
	"os"
	"runtime"
	"runtime/debug"
	"syscall"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/ethereum/go-ethereum/consensus"
	"github.com/ethereum/go-ethereum/consensus/beacon"
	"github.com/ethereum/go-ethereum/consensus/ethash"
	"github.com/ethereum/go-ethereum/core"
	"github.com/ethereum/go-ethereum/core/state"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/core/vm"
	"github.com/ethereum/go-ethereum/params"
	"github.com/ethereum/go-ethereum/rlp"
	"github.com/holiman/uint256"
)

// An order loads a block. Any other runs the loaded block, Calls times.
type order struct {
	Load  *record
	Calls int
}

func main() {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(400)
	var loaded *record
	for orders := json.NewDecoder(os.Stdin); ; {
		var next order
		err := orders.Decode(&next)
		if err == io.EOF {
			return
		}
		must(err)
		runtime.GC()
		before := cpu()
		switch {
		case next.Load != nil:
			loaded = next.Load
			must(rlp.DecodeBytes(loaded.Block, &loaded.block))
		default:
			for range next.Calls {
				loaded.run()
			}
		}
		fmt.Println(cpu() - before)
	}
}

// A record is a block, and also the state and the chain that geth reads for it.
type record struct {
	Block    hexutil.Bytes
	Accounts map[common.Address]hexutil.Bytes // nonce 8 | balance 32 | code hash 32
	Slots    map[slotKey]common.Hash
	Codes    map[common.Hash]hexutil.Bytes
	Hashes   map[uint64]common.Hash
	block    *types.Block
}

// address 20 | slot 32
type slotKey [52]byte

func (k *slotKey) UnmarshalText(text []byte) error {
	return hexutil.UnmarshalFixedText("slot", text, k[:])
}

var (
	database = state.NewDatabaseForTesting()
	engine   = beacon.New(ethash.NewFaker())
)

func (r *record) run() {
	statedb, err := state.NewWithReader(types.EmptyRootHash, database, r)
	must(err)
	config := vm.Config{DisableParallelExecution: true}
	result, err := core.NewStateProcessor(r).Process(context.Background(), r.block, statedb, nil, nil, config, nil, nil)
	must(err)
	must(statedb.Error())
	if result.GasUsed != r.block.GasUsed() {
		log.Fatalf("block %d used %d gas, not %d", r.block.Number(), result.GasUsed, r.block.GasUsed())
	}
}

func (r *record) Account(address common.Address) (*types.StateAccount, error) {
	row := r.Accounts[address]
	if row == nil {
		return nil, nil
	}
	nonce, balance := binary.BigEndian.Uint64(row), new(uint256.Int).SetBytes(row[8:40])
	return &types.StateAccount{Nonce: nonce, Balance: balance, Root: types.EmptyRootHash, CodeHash: row[40:]}, nil
}

func (r *record) Storage(address common.Address, slot common.Hash) (common.Hash, error) {
	var key slotKey
	copy(key[:], address[:])
	copy(key[20:], slot[:])
	return r.Slots[key], nil
}

func (r *record) Has(_ common.Address, hash common.Hash) bool     { return len(r.Codes[hash]) > 0 }
func (r *record) Code(_ common.Address, hash common.Hash) []byte  { return r.Codes[hash] }
func (r *record) CodeSize(_ common.Address, hash common.Hash) int { return len(r.Codes[hash]) }

func (r *record) Config() *params.ChainConfig                     { return params.MainnetChainConfig }
func (r *record) Engine() consensus.Engine                        { return engine }
func (r *record) CurrentHeader() *types.Header                    { return r.block.Header() }
func (r *record) GetHeaderByHash(common.Hash) *types.Header       { return nil }
func (r *record) GetHeader(_ common.Hash, n uint64) *types.Header { return r.GetHeaderByNumber(n) }

// BLOCKHASH reads only the number and the parent's hash.
func (r *record) GetHeaderByNumber(n uint64) *types.Header {
	return &types.Header{Number: new(big.Int).SetUint64(n), ParentHash: r.Hashes[n-1], Difficulty: r.block.Difficulty()}
}

func cpu() int64 {
	var used syscall.Rusage
	must(syscall.Getrusage(syscall.RUSAGE_SELF, &used))
	return (used.Utime.Nano() + used.Stime.Nano()) / 1000
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
