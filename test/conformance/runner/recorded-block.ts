/**
 * Reads a directory of recorded blocks, each with the state that its execution needs (docs/internals/conformance.md).
 */
import assert from 'node:assert/strict'
import { globSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { blockFromRlp } from '#ethereum/chain/block/block-rlp.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { Witness } from '#ethereum/chain/block/witness.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { type Ancestors, ancestorsOf } from '#ethereum/chain/proof/ancestors.ts'
import { ProvenState } from '#ethereum/chain/proof/proven-state.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { MapState } from '#ethereum/evm/testing/map-state.ts'
import { bigintTo, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { readRecord, recordedConfig } from './chains/configs.ts'

export interface RecordedAccount {
  readonly nonce: string
  readonly balance: string
  readonly codeHash?: string
  readonly storage?: Readonly<Record<string, string>>
}

interface BlockFile {
  readonly chain?: string
  readonly hash: Hex
  readonly block: Hex
  readonly headers: readonly Hex[]
  readonly blockHashes?: Readonly<Record<string, Hex>>
  readonly nodes?: readonly Hex[]
  readonly accounts?: Readonly<Record<string, RecordedAccount>>
}

export interface RecordedBlock {
  readonly file: BlockFile
  readonly block: Block
  readonly rules: Rules
  readonly parent: Header | undefined
  readonly witness: Witness | undefined
  /** The parent's state, from the witness or from a prestate. */
  readonly state: ProvenState | MapState
}

/** Contract code by code hash. */
export type Codes = ReadonlyMap<Hex, Uint8Array>

/** Lists the block files in `dir` and its subdirectories, oldest first. */
export function blockFiles(dir: string): string[] {
  const files = globSync(['*.json.br', '*/*.json.br'], { cwd: dir }).filter(
    (name) => !/(codes|genesis)\./.test(name),
  )
  return files.sort((a, b) => a.localeCompare(b, 'en', { numeric: true }))
}

export function readCodes(dir: string): Codes {
  const codes = readRecord<Hex[]>(join(dir, 'codes.json.br')).map(fromHex)
  return new Map(codes.map((code) => [toHex(keccak256(code)), code]))
}

export function readBlock(path: string, codes: Codes): RecordedBlock {
  const file = readRecord<BlockFile>(path)
  const { header, ...body } = blockFromRlp(decodeRlp(fromHex(file.block)))
  const rules = recordedConfig(file.chain ?? 'mainnet', dirname(path)).rulesAt(
    header.number,
    header.timestamp,
  )
  const senders = body.transactions.map((one) => recoverSender(one, rules.fork) ?? assert.fail('no sender'))
  const headers = file.headers.map(fromHex)
  const { parent, hashAt } = ancestorsOf(header, headers)
  const ancestors = { parent, hashAt: (n: number) => hashAt(n) ?? file.blockHashes?.[n] } as Ancestors
  // An account's leaf ends with its code hash.
  const named = new Set(file.nodes?.flatMap((node) => codes.get(`0x${node.slice(-64)}`) ?? []))
  const witness = file.nodes && { state: file.nodes.map(fromHex), codes: [...named], headers }
  const state = witness
    ? new ProvenState(parent?.stateRoot ?? assert.fail('the parent header is missing'), witness, ancestors)
    : prestate(file, codes, { header, ancestors })
  return { file, block: { ...body, header, senders }, rules, parent, witness, state }
}

function prestate(
  { accounts = {} }: BlockFile,
  codes: Codes,
  { header, ancestors }: { readonly header: Header; readonly ancestors: Ancestors },
): MapState {
  const state = new MapState()
  const word = (quantity: string): Uint8Array => bigintTo(BigInt(quantity), 32)
  for (const [address, account] of Object.entries(accounts)) {
    const { nonce, balance, codeHash = EMPTY_CODE_HASH, storage = {} } = account
    state.accounts.set(address, {
      nonce: BigInt(nonce),
      balance: BigInt(balance),
      codeHash: fromHex(codeHash),
    })
    const slots = Object.entries(storage).filter(([, value]) => BigInt(value) !== 0n)
    state.slots.set(address, new Map(slots.map(([slot, value]) => [toHex(word(slot)), word(value)])))
    const code = codes.get(codeHash as Hex)
    if (code !== undefined) state.codes.set(codeHash, code)
  }
  for (let number = header.number - 256; number < header.number; number++) {
    const hash = ancestors.hashAt(number)
    if (hash !== undefined) state.hashes.set(number, hash)
  }
  return state
}
