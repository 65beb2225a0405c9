/**
 * The parts of a node's result that replicas do not reproduce, and that a comparison of the two therefore
 * ignores: an order that is random at the node, a value that it gets wrong, or a rare detail of a tracer.
 * Everything else in such a result must be equal. The names are those in
 * docs/reference/differences-from-geth.md.
 */
import { createdAddress } from '#ethereum/chain/transaction/sender.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { type Call, nameOf } from './calls.ts'

type Fields = Readonly<Record<string, unknown>>

interface Detail {
  /** Returns whether the node's result for a call has such parts. */
  applies(call: Call, theirs: unknown, ours: unknown): boolean
  /** Returns a copy of a result in which those parts are removed or normalised. */
  without(result: unknown): unknown
}

/** Matches a count of a PUSH, DUP or SWAP opcode, which geth's erc7562Tracer leaves out by default. */
const STACK_OPCODE = /"0x(5f|[6-9][\da-f])":\d/
const ERC7562_USAGE = ['accessedSlots', 'extCodeAccessInfo', 'usedOpcodes', 'contractSize', 'keccak']
const REVM_HALT =
  /"error":"([A-Z][a-z]+[A-Z]\w+|invalid opcode|precompiled failed|out of gas: (out of|reach|invalid) [a-z ]+)"/
const SURCHARGE_VAULTS = [
  '0x420000000000000000000000000000000000001a',
  '0x420000000000000000000000000000000000001b',
]
const ABSENT_ACCOUNT = `{"codeHash":"0x${'00'.repeat(32)}"}`
const ADDRESS = /^0x[\da-f]{40}$/

export const NODE_DETAILS: Readonly<Record<string, Detail>> = {
  /** reth and BNB Smart Chain's node list the entries of a hash map, in another order each time. */
  'list-order': {
    applies: ({ method }) =>
      /^(eth_createAccessList|eth_getDiffAccounts|trace_(block|transaction)OpcodeGas)$/.test(method),
    without: (result) => (Array.isArray(result) ? sorted(result) : mapObjects(result, withSortedLists)),
  },
  /** A replica that stores only state does not know the size of a block. */
  'header-size': {
    applies: ({ method }, _theirs, ours) =>
      /^eth_getHeaderBy(Hash|Number)$/.test(method) && isPlainObject(ours) && !('size' in ours),
    without: (result) => mapObjects(result, (fields) => ({ ...fields, size: undefined })),
  },
  /**
   * reth derives the address of a contract that an OP Stack deposit creates from nonce 0, instead of the real
   * nonce.
   */
  'deposit-address': {
    applies: ({ method }) => /^eth_get(TransactionReceipt|BlockReceipts)$/.test(method),
    without: (result) => mapObjects(result, withDepositAddress),
  },
  /**
   * reth's erc7562Tracer records other opcodes, slots and contracts for a call frame, and omits
   * self-destructs.
   */
  'erc7562-usage': {
    applies: (call, theirs) =>
      nameOf(call).endsWith(':erc7562Tracer') && STACK_OPCODE.test(JSON.stringify(theirs)),
    without: (result) => mapObjects(result, withoutUsage),
  },
  /** Inside a muxTracer, reth's callTracer omits the intrinsic gas from the gas of the outermost frame. */
  'mux-gas': {
    applies: (call) => nameOf(call).endsWith(':muxTracer'),
    without: (result) =>
      mapObjects(result, ({ callTracer, ...rest }) => ({
        ...rest,
        callTracer: isPlainObject(callTracer) ? { ...callTracer, gas: undefined } : callTracer,
      })),
  },
  /** reth has its own words for some halts in a trace, such as `CreateCollision`. */
  'halt-wording': {
    applies: ({ method }, theirs) =>
      method.startsWith('debug_trace') && REVM_HALT.test(JSON.stringify(theirs)),
    without: (result) =>
      mapObjects(result, (frame) => (isHalt(frame['error']) ? { ...frame, error: 'a halt' } : frame)),
  },
  /** geth reports `out of gas: out of gas` if an instruction lacks the dynamic part of its gas. */
  'gas-wording': {
    applies: ({ method }, theirs) =>
      method.startsWith('debug_trace') && JSON.stringify(theirs).includes('"error":"out of gas"'),
    without: (result) =>
      mapObjects(result, (frame) =>
        frame['error'] === 'out of gas: out of gas' ? { ...frame, error: 'out of gas' } : frame,
      ),
  },
  /** In the `post` of a prestate diff, geth gives an account that does not exist a code hash of zero. bor omits it. */
  'absent-accounts': {
    applies: (call, theirs, ours) =>
      nameOf(call).endsWith(':prestateTracer') && listsAbsentAccount(ours) && !listsAbsentAccount(theirs),
    without: (result) =>
      mapObjects(result, (fields) =>
        Object.fromEntries(Object.entries(fields).filter(([, value]) => !isAbsentAccount(value))),
      ),
  },
  /** On the OP Stack, reth lists the vaults of the L1 fee and the operator fee in the prestate of a call, which pays neither. */
  'fee-vaults': {
    applies: (call, theirs) =>
      nameOf(call) === 'debug_traceCall:prestateTracer' &&
      isPlainObject(theirs) &&
      SURCHARGE_VAULTS.every((vault) => vault in theirs),
    without: (result) => ({ ...(result as Fields), ...absent(SURCHARGE_VAULTS) }),
  },
  /** In reth's struct logs, the cost of a creation includes the gas that it passes on. */
  'creation-cost': {
    applies: (call, theirs) => nameOf(call).endsWith(':structLogs') && includesPassedGas(theirs),
    without: (result) =>
      mapObjects(result, (step) => (isCreation(step) ? { ...step, gasCost: undefined } : step)),
  },
}

function withSortedLists(fields: Fields): Fields {
  const lists = ['accessList', 'storageKeys', 'opcodeGas'].map((name) => [name, sorted(fields[name])])
  return { ...fields, ...Object.fromEntries(lists) }
}

/** Returns whether a creation in the struct logs seems to cost nearly all the gas that is left (EIP-150). */
function includesPassedGas(result: unknown): boolean {
  let isFound = false
  mapObjects(result, (step) => {
    isFound ||= isCreation(step) && Number(step['gasCost']) >= (Number(step['gas']) * 63) / 64
    return step
  })
  return isFound
}

function listsAbsentAccount(result: unknown): boolean {
  return JSON.stringify(result).includes(ABSENT_ACCOUNT)
}

function isAbsentAccount(value: unknown): boolean {
  return isPlainObject(value) && 'codeHash' in value && JSON.stringify(value) === ABSENT_ACCOUNT
}

function isCreation({ op }: Fields): boolean {
  return op === 'CREATE' || op === 'CREATE2'
}

/** Replaces the address that nonce 0 gives with the one of the deposit's real nonce. */
function withDepositAddress(receipt: Fields): Fields {
  const { from, depositNonce, contractAddress } = receipt
  if (!ADDRESS.test(String(from)) || !/^0x[\da-f]{1,16}$/.test(String(depositNonce))) return receipt

  const addressAt = (nonce: bigint): Hex => toHex(createdAddress(fromHex(from as Hex), nonce))
  if (contractAddress !== addressAt(0n)) return receipt
  return { ...receipt, contractAddress: addressAt(BigInt(depositNonce as Hex)) }
}

function withoutUsage(frame: Fields): Fields {
  const calls = Array.isArray(frame['calls'])
    ? frame['calls'].filter((call) => call?.type !== 'SELFDESTRUCT')
    : []
  return { ...frame, ...absent(ERC7562_USAGE), calls }
}

function isHalt(error: unknown): boolean {
  return typeof error === 'string' && !/revert/i.test(error)
}

function absent(names: readonly string[]): Fields {
  return Object.fromEntries(names.map((name) => [name, undefined]))
}

function sorted(list: unknown): unknown {
  return Array.isArray(list) ? list.map((item) => JSON.stringify(item, sortedKeys)).sort() : list
}

function sortedKeys(_key: string, value: unknown): unknown {
  return isPlainObject(value)
    ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
    : value
}

/** Rewrites each object of a JSON value, the innermost first. A trace nests at most 1,024 calls. */
function mapObjects(value: unknown, rewrite: (fields: Fields) => Fields): unknown {
  if (Array.isArray(value)) return value.map((item) => mapObjects(item, rewrite))
  if (!isPlainObject(value)) return value
  return rewrite(
    Object.fromEntries(Object.entries(value).map(([name, field]) => [name, mapObjects(field, rewrite)])),
  )
}
