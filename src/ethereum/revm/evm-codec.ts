/**
 * Encodes EVM inputs and decodes EVM outputs in the layouts of `crates/evm/src/codec.rs` and `execute.rs`. A
 * *run* is one execution of a call or transaction, and the *host* is the TypeScript side, which provides the
 * state.
 */
import { Fault } from '#base/lib/fault.ts'
import {
  type BlockChanges,
  type Credit,
  type EvmChainRules,
  type EvmEnvironment,
  type EvmLog,
  type EvmOutcome,
  type EvmTransaction,
  type MissingKey,
  type Payment,
  type SystemCall,
  PRECOMPILE_VERSIONS,
} from './evm-values.ts'
import { FlatReader, FlatWriter } from './flat-bytes.ts'
import { readLog, readOperands } from './run-watcher.ts'
import { decodeUsage } from './usage.ts'

const NO_LIMIT = (1n << 64n) - 1n
/** Memory limit of one call. geth has no such limit, but it takes over 150 million gas to reach. */
export const RUN_MEMORY_BYTES = 256n * 1024n * 1024n
/** Only the chain's gas limit bounds the memory of a block's transaction. This is revm's default, as in reth. */
const TRANSACTION_MEMORY_BYTES = 2n ** 32n - 1n
/**
 * The bit flags of three layouts. `call` to `guard` belong to an environment, `hasTo` to `surcharge` to a
 * transaction, and `exists` to `changed` to a changed account.
 *
 * Two of them serve portable calls. `prices` means that the node charges extra gas for some operations, and
 * `guard` makes the EVM reject a run that is not portable, such as one with an opcode that the node has not
 * confirmed.
 */
const FLAG = {
  call: 1,
  prices: 2,
  guard: 4,
  hasTo: 1,
  hasChainId: 2,
  hasPriorityFee: 4,
  deposit: 8,
  surcharge: 16,
  exists: 1,
  wiped: 2,
  existed: 4,
  changed: 8,
} as const
/** `Status` of codec.rs. */
const STATUS = [
  'success',
  'revert',
  'halt',
  'invalid',
  'host',
  'aborted',
  'malformed',
  'unready',
  'fatal',
  'invalid', // a portable call has done something that is never portable
] as const

/** Encodes the block and the rules for the following runs. The result is valid until the writer is used again. */
export function encodeEnvironment(writer: FlatWriter, e: EvmEnvironment): Uint8Array {
  const w = writer.restart()
  const isCall = e.checks === 'call'
  w.u32(
    (isCall ? FLAG.call : 0) |
      (e.surcharges?.length ? FLAG.prices : 0) |
      (e.confirmedOpcodes ? FLAG.guard : 0),
  )

  w.u8(e.spec)
  w.u64(e.chainId)
  w.u64(BigInt(e.number))
  w.u64(BigInt(e.timestamp))
  w.u64(e.gasLimit)
  w.u64(e.baseFee)
  w.bytes(e.beneficiary, 20)
  w.u256(e.difficulty)
  w.u8(e.prevRandao === undefined ? 0 : 1)
  if (e.prevRandao === undefined) w.zeros(32)
  else w.bytes(e.prevRandao, 32)

  w.u8(e.blob === undefined ? 0 : 1)
  w.u64(e.blob?.excessGas ?? 0n)
  w.u128(e.blob?.gasPrice ?? 1n)
  w.u64(e.blob?.fraction ?? 0n)
  w.u64(e.blob === undefined ? NO_LIMIT : BigInt(e.blob.blobsPerTransactionMax))

  // Write the gas cap of a transaction (EIP-7825), where 0 selects the fork's own. geth does not apply that
  // cap to calls.
  w.u64(isCall ? (e.executionGasMax ?? NO_LIMIT) : (e.chain?.transactionGasMax ?? 0n))
  w.u64(isCall ? RUN_MEMORY_BYTES : TRANSACTION_MEMORY_BYTES)
  w.u64(e.slot ?? 0n)

  w.u32(e.precompiles?.length ?? 0)
  for (const { at, runs } of e.precompiles ?? NONE) {
    w.bytes(at, 20)
    w.u8(runs === undefined ? 0 : 1)
    if (runs === undefined) w.zeros(20)
    else w.bytes(runs, 20)
  }

  w.u8(e.chain?.ruleSet ?? 0)
  if (e.chain !== undefined) encodeRules(w, e.chain)
  for (const gas of e.surcharges ?? NONE) w.u32(gas >>> 0)
  if (e.confirmedOpcodes !== undefined) w.bytes(e.confirmedOpcodes, 32)
  return w.written()
}

function encodeRules(
  w: FlatWriter,
  { baseFeeRecipient, codeBytesMax = 0, storageGas, resetsSystemCalls, precompiles }: EvmChainRules,
): void {
  w.u8(baseFeeRecipient === undefined ? 0 : 1)
  w.bytes(baseFeeRecipient ?? new Uint8Array(20), 20)
  w.u32(codeBytesMax)
  w.u8(storageGas === 'pip88' ? 1 : 0)
  w.u8(resetsSystemCalls ? 1 : 0)

  w.u32(precompiles.length)
  for (const { number, version, inputBytesMax = 2 ** 32 - 1 } of precompiles) {
    w.u32(number)
    w.u8(PRECOMPILE_VERSIONS.indexOf(version))
    w.u32(inputBytesMax)
  }
}

/** Encodes a transaction. The result is valid until the writer is used again. */
export function encodeTransaction(w: FlatWriter, t: EvmTransaction): Uint8Array {
  w.restart()
  const { to, chainId, priorityFee, accessList = NONE, blobHashes = NONE, authorizationList = NONE } = t
  w.u8(t.type)
  w.u8(
    (to === undefined ? 0 : FLAG.hasTo) |
      (chainId === undefined ? 0 : FLAG.hasChainId) |
      (priorityFee === undefined ? 0 : FLAG.hasPriorityFee) |
      (t.payment === undefined ? 0 : FLAG[t.payment.kind]),
  )

  w.bytes(t.from, 20)
  if (to === undefined) w.zeros(20)
  else w.bytes(to, 20)
  w.u64(t.gas)
  w.u128(t.gasPrice)
  w.u128(priorityFee ?? 0n)
  w.u256(t.value)
  w.u64(t.nonce)
  w.u64(chainId ?? 0n)
  w.u128(t.maxFeePerBlobGas ?? 0n)

  w.u32(accessList.length)
  for (const { address, storageKeys } of accessList) {
    w.bytes(address, 20)
    w.u32(storageKeys.length)
    for (const key of storageKeys) w.bytes(key, 32)
  }

  w.u32(blobHashes.length)
  for (const hash of blobHashes) w.bytes(hash, 32)
  w.u32(authorizationList.length)
  for (const authorization of authorizationList) {
    w.u256(authorization.chainId)
    w.bytes(authorization.address, 20)
    w.u64(authorization.nonce)
    w.u8(authorization.yParity)
    w.u256(authorization.r)
    w.u256(authorization.s)
  }

  w.u32(t.data.length)
  w.bytes(t.data)
  if (t.payment !== undefined) encodePayment(w, t.payment)
  return w.written()
}

function encodePayment(w: FlatWriter, payment: Payment): void {
  if (payment.kind === 'deposit') {
    w.u256(payment.mint)
    return w.u8(payment.isInvalid ? 1 : 0)
  }
  w.u256(payment.l1Fee)
  w.u64(payment.operatorPerMillionGas)
  w.u64(payment.operatorConstant)
}

const NONE: readonly never[] = []

export function encodeSystemCalls(w: FlatWriter, calls: readonly SystemCall[]): Uint8Array {
  w.restart()
  w.u32(calls.length)
  for (const { to, data } of calls) {
    w.bytes(to, 20)
    w.u32(data.length)
    w.bytes(data)
  }
  return w.written()
}

/** Encodes an address followed by code or a slot key. */
export function encodeAddressed(w: FlatWriter, address: Uint8Array, data: Uint8Array): Uint8Array {
  w.restart()
  w.bytes(address, 20)
  w.bytes(data)
  return w.written()
}

export function encodeCredits(w: FlatWriter, credits: readonly Credit[]): Uint8Array {
  w.restart()
  w.u32(credits.length)
  for (const { address, wei } of credits) {
    w.bytes(address, 20)
    w.u128(wei)
  }
  return w.written()
}

/**
 * Decodes the outcome of a run.
 *
 * @param missing state keys that the run read and the host did not have
 * @throws Fault wasm/failed
 */
export function decodeOutcome(bytes: Uint8Array, missing: readonly MissingKey[]): EvmOutcome {
  const r = new FlatReader(bytes)
  const kind = STATUS[r.u8()]
  const gasUsed = r.u64()
  const gasSpent = r.u64()
  const settlement = { refund: r.u64(), regular: r.u64(), state: r.u64() }
  let created: Uint8Array | undefined
  if (r.u8() === 1) created = r.bytes(20)
  else r.skip(20)
  const output = r.sized()
  const reason = r.text()
  const opcode = r.u8()
  const immediate = r.u8()
  const stackItems = r.u32()
  const operands = readOperands(r)

  if (missing.length > 0) return { kind: 'missing', keys: missing }
  const ran = { gasUsed, gasSpent, settlement, output }
  switch (kind) {
    case 'success':
    case 'revert': {
      const outcome = { kind, gasUsed, gasSpent, settlement, output, logs: decodeLogs(r) }
      const usage = decodeUsage(r)
      if (usage !== undefined) Object.assign(outcome, { usage })
      return kind === 'success' && created ? { ...outcome, kind, created } : outcome
    }
    case 'halt':
      return { kind, ...ran, logs: decodeLogs(r), reason, opcode, immediate, stackItems, operands }
    case 'invalid':
      return { kind, reason }
    default:
      throw new Fault('wasm/failed', `EVM run ended without an outcome: ${kind} ${reason}`)
  }
}

function decodeLogs(r: FlatReader): EvmLog[] {
  return r.list(r.u32(), () => readLog(r))
}

/** Decodes the net state changes of all transactions that the EVM has executed for one block. */
export function decodeChanges(bytes: Uint8Array): BlockChanges {
  const r = new FlatReader(bytes)
  const accounts = r.list(r.u32(), () => {
    const address = r.bytes(20)
    const flags = r.u8()
    return {
      address,
      exists: (flags & FLAG.exists) !== 0,
      wiped: (flags & FLAG.wiped) !== 0,
      existed: (flags & FLAG.existed) !== 0,
      changed: (flags & FLAG.changed) !== 0,
      nonce: r.u64(),
      balance: r.bytes(32),
      codeHash: r.bytes(32),
      slots: r.list(r.u32(), () => ({ key: r.bytes(32), value: r.bytes(32) })),
    }
  })

  const codes = r.list(r.u32(), () => ({ hash: r.bytes(32), code: r.sized() }))
  const accessList = r.sized()
  return { accounts, codes, ...(accessList.length > 0 && { accessList }) }
}
