/** Executes recorded blocks and compares the results with their headers. */
import { dirname, join } from 'node:path'
import '#test/support/wasm.ts'
import { receiptsRootAndBloom } from '#ethereum/chain/block/roots.ts'
import { blockDifference, type Difference, executionDifference } from '#ethereum/chain/block/verify-block.ts'
import { isActive } from '#ethereum/chain/fork/rules.ts'
import { headerDifference } from '#ethereum/chain/header/header-rules.ts'
import { ProvenState } from '#ethereum/chain/proof/proven-state.ts'
import { NO_ROWS } from '#ethereum/chain/trie/state-trie.ts'
import { deriveBlock, rootDifference } from '#ethereum/evm/block/derive-block.ts'
import { executeBlock } from '#ethereum/evm/block/execute-block.ts'
import { toHex } from '#base/lib/bytes.ts'
import { messageOf } from '#base/lib/fault.ts'
import { type Codes, readBlock, readCodes, type RecordedBlock } from './recorded-block.ts'
import type { Counts, Verdict } from './run.ts'
import { readRecord } from './chains/configs.ts'
import { judgeRpcRecord, type RpcRecord } from './chains/rpc-records.ts'

export function runBlocks(
  { dir, files }: { readonly dir: string; readonly files: readonly string[] },
  report: (file: string, verdict: Verdict) => void,
): Counts {
  const counts = { passed: 0, failed: 0, skipped: 0 }
  const codes = new Map<string, Codes>()
  for (const file of files) {
    const verdict = judge(join(dir, file), codes)
    counts[verdict.kind]++
    report(file, verdict)
  }
  return counts
}

/** Executes one recorded block. @param codes a cache of contract code, by directory */
function judge(path: string, codes: Map<string, Codes>): Verdict {
  try {
    const dir = dirname(path)
    const record = readRecord<RpcRecord>(path)
    if (typeof record.block !== 'string') return judgeRpcRecord(record, dir)
    const own = codes.get(dir) ?? readCodes(dir)
    codes.set(dir, own)
    return judgeBlock(readBlock(path, own))
  } catch (error) {
    return { kind: 'failed', reason: messageOf(error) }
  }
}

/** Executes a block under its `rules`, and compares the result with its header. */
export function judgeBlock(recorded: RecordedBlock): Verdict {
  const { file, block, parent, rules } = recorded
  const found =
    differs('hash', file.hash, block.header.hash) ??
    blockDifference(block) ??
    (parent && headerDifference(block.header, parent, rules)) ??
    resultDifference(recorded)
  if (found === undefined) return { kind: 'passed' }
  return {
    kind: 'failed',
    reason: `${found.field}: expected ${found.expected}, computed ${found.computed}`,
  }
}

function resultDifference({ block, rules, witness, state }: RecordedBlock): Difference | undefined {
  if (witness !== undefined && isActive(rules, 'cancun')) {
    const derived = deriveBlock(block, rules, witness)
    return 'difference' in derived ? derived.difference : undefined
  }
  const executed = executeBlock(block, rules, state, { trie: NO_ROWS })
  if (executed.kind === 'rejected') return differs('transactions', 'executable', executed.reason)
  // Before Byzantium receipts hold state roots, which need the whole trie.
  const found = isActive(rules, 'byzantium')
    ? executionDifference(block, executed)
    : (differs('gasUsed', `${block.header.gasUsed}`, `${executed.gasUsed}`) ??
      differs(
        'logsBloom',
        toHex(block.header.logsBloom),
        toHex(receiptsRootAndBloom(executed.receipts).bloom),
      ))
  return found ?? (state instanceof ProvenState ? rootDifference(block, state, executed.delta) : undefined)
}

function differs(field: string, expected: string, computed: string): Difference | undefined {
  return expected === computed ? undefined : { field, expected, computed }
}
