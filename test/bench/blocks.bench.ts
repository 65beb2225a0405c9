/**
 * Benchmark: executes mainnet blocks in Drover and in geth's state processor, alternately on one CPU core.
 *
 * Both sides read the same state from in-memory maps, know the senders, and have executed the block before.
 * Drover also computes the delta and its hash, and geth the blooms. Before Byzantium, both compute a state
 * root after each transaction, over the changed keys only.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import '#test/support/wasm.ts'
import { addressKey, wordKey } from '#ethereum/chain/codec/map-key.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { NO_ROWS } from '#ethereum/chain/trie/state-trie.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { toHex } from '#base/lib/bytes.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import {
  blockFiles,
  type Codes,
  readBlock,
  readCodes,
  type RecordedBlock,
} from '#test/conformance/runner/recorded-block.ts'
import { integerFlag, exitWithError } from '#tools/lib/flags.ts'
import type { Bench, BenchRow } from './bench.ts'
import { pin } from './pinned-process.ts'

/**
 * Small blocks are repeated within a turn, because a single run of 50 µs would only measure the context
 * switch.
 */
const TURN_TRANSACTIONS_MIN = 100
/**
 * V8 optimises a function after thousands of calls. A running process makes them within seconds, but one
 * small block does not.
 */
const WARM_MS = 15_000

/** Sends a command to geth-blocks/main.go, and returns the CPU time that it took in microseconds. */
type Geth = (command: object) => Promise<number>

interface Row extends BenchRow {
  readonly us: number
  readonly geth_us: number
  readonly ratio: number
}

export const bench: Bench = {
  name: 'blocks',
  summary: 'CPU time of mainnet blocks vs. geth’s state processor (requires Go)',
  flags: ['dir', 'only', 'warm-ms'],
  async run({ quick, flags, log }) {
    const { skip } = needs(...(flags['dir'] === undefined ? (['mainnet-blocks'] as const) : []))
    if (skip !== undefined) exitWithError('bench', skip)
    const { dir = testData('mainnet-blocks'), only = '' } = flags
    const rounds = quick ? 3 : 7
    log('building geth’s state processor; the first build takes two minutes')
    using peer = startGeth()
    const codes = readCodes(dir)
    const blocks = blockFiles(dir)
      .filter((file) => file.includes(only))
      .map((file) => readBlock(join(dir, file), codes))
      .filter(({ file }) => file.chain === undefined)
    const loads = blocks.map((recorded) => flatten(recorded, codes))
    warmUp(loads, integerFlag(flags, 'warm-ms', quick ? 0 : WARM_MS, 0))
    const rows: Row[] = []
    for (const { recorded, state, forGeth } of loads) {
      await peer.send({ load: forGeth })
      const calls = Math.ceil(TURN_TRANSACTIONS_MIN / (1 + recorded.block.transactions.length))
      const sides = { calls, ours: () => execute(recorded, state), geth: () => peer.send({ calls }) }
      rows.push(await measureAlternately(`block ${recorded.block.header.number}`, rounds, sides))
    }
    const sum = (figure: 'us' | 'geth_us'): number => rows.reduce((all, row) => all + row[figure], 0)
    const all = rowOf(`${rows.length} blocks`, sum('us'), sum('geth_us'))
    return {
      rows: [...rows, all],
      more: { ratio: all.ratio, worst: Math.max(...rows.map(({ ratio }) => ratio)) },
    }
  },
}

/** Executes every block for an equal share of `durationMs`, in several passes. */
function warmUp(blocks: readonly Workload[], durationMs: number): void {
  const passes = 3
  for (let pass = 0; pass < passes; pass++)
    for (const { recorded, state } of blocks)
      for (const endMs = performance.now() + durationMs / passes / blocks.length; performance.now() < endMs;)
        execute(recorded, state)
}

function startGeth(): { send: Geth } & Disposable {
  const program = join(import.meta.dirname, '..', '..', '.peers', 'bin', 'geth-blocks')
  const cwd = join(import.meta.dirname, 'geth-blocks')
  // With the compiler flags of `setup:peers`, Go reuses the packages of its build of geth.
  const flags = ['-buildvcs=false', '-gcflags=all=-dwarf=false']
  execFileSync('go', ['build', ...flags, '-o', program, '.'], { cwd, stdio: 'inherit' })
  const child = spawn(program, { stdio: ['pipe', 'pipe', 'inherit'] })
  // The speed of a virtual core varies from second to second, and independently of the other cores.
  for (const pid of [process.pid, child.pid as number]) pin(pid, 0)
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  return {
    async send(command) {
      child.stdin.write(`${JSON.stringify(command)}\n`)
      return Number((await lines.next()).value ?? assert.fail('geth-blocks has exited'))
    },
    [Symbol.dispose]: () => void child.stdin.end(),
  }
}

function execute({ block, rules }: RecordedBlock, state: StateView): void {
  const executed = executeBlock(block, rules, state, { trie: NO_ROWS })
  assert.equal(executed.kind === 'executed' ? executed.gasUsed : executed.reason, block.header.gasUsed)
}

interface Workload {
  readonly recorded: RecordedBlock
  readonly state: StateView
  readonly forGeth: object
}

/** Records all state that Drover reads for a block, as flat rows that both sides can use. */
function flatten(recorded: RecordedBlock, all: Codes): Workload {
  const whole: StateView = recorded.state
  const accounts: Texts = {}
  const slots: Texts = {}
  const codes: Texts = {}
  const hashes: Texts = {}
  const rows = new Map<string, Uint8Array>()
  const words = new Map<string, Map<string, Uint8Array>>()
  const state: StateView = {
    account: (address, out) => copyRow(rows.get(addressKey(address)), out),
    slot: (address, slot, out) => copyRow(words.get(addressKey(address))?.get(wordKey(slot)), out.fill(0)),
    blockHash: (number, out) => whole.blockHash(number, out),
    code: (hash) => whole.code(hash),
    hasStorage: (address) => whole.hasStorage?.(address) ?? false,
    slotKeys: (address) => whole.slotKeys?.(address) ?? [],
  }
  execute(recorded, {
    ...state,
    account(address, out) {
      const found = whole.account(address, out)
      if (found !== Lookup.found) return found
      rows.set(addressKey(address), out.slice())
      accounts[toHex(address)] = toHex(out)
      codes[toHex(out, 40)] ??= toHex(all.get(toHex(out, 40)) ?? new Uint8Array())
      return found
    },
    slot(address, slot, out) {
      const found = whole.slot(address, slot, out)
      const ofAccount = words.get(addressKey(address)) ?? new Map()
      if (found === Lookup.found) words.set(addressKey(address), ofAccount.set(wordKey(slot), out.slice()))
      slots[toHex(address) + toHex(slot).slice(2)] = toHex(out)
      return found
    },
    blockHash(number, out) {
      const found = whole.blockHash(number, out)
      hashes[number] = toHex(out)
      return found
    },
  })
  return { recorded, state, forGeth: { block: recorded.file.block, accounts, slots, codes, hashes } }
}

function copyRow(row: Uint8Array | undefined, out: Uint8Array): Lookup {
  if (row === undefined) return Lookup.absent
  out.set(row)
  return Lookup.found
}

type Texts = Record<string, string>

/**
 * Alternates between both sides, and returns their medians. The first round is a warm-up and is not counted.
 */
async function measureAlternately(
  what: string,
  rounds: number,
  sides: { readonly calls: number; ours(): void; geth(): Promise<number> },
): Promise<Row> {
  const ours: number[] = []
  const geths: number[] = []
  for (let round = 0; round <= rounds; round++) {
    const us = cpuOf(() => {
      for (let i = 0; i < sides.calls; i++) sides.ours()
    })
    ours.push(us / sides.calls)
    geths.push((await sides.geth()) / sides.calls)
  }
  const median = (all: number[]): number => all.slice(1).sort((a, b) => a - b)[rounds >> 1] as number
  return rowOf(what, median(ours), median(geths))
}

function rowOf(what: string, us: number, gethUs: number): Row {
  return { what, server: 'drover', us, geth_us: gethUs, ratio: us / gethUs }
}

/**
 * Returns the CPU time of `work` in microseconds, for the whole process including garbage collector threads.
 */
function cpuOf(work: () => void): number {
  const before = process.cpuUsage()
  work()
  const { user, system } = process.cpuUsage(before)
  return user + system
}
