/**
 * Parses the signatures in the method table.
 *
 * A signature is `name:type, name? → type: text`. If the type is omitted, the name is also the type. `?`
 * marks a value that may be omitted or null, and `[]` a list.
 */
import { assert } from '#base/lib/assert.ts'
import type { Json } from '#ethereum/rpc/encode/encode.ts'

export interface Signature {
  readonly params: readonly Param[]
  readonly result: Type
  readonly text: string
}
interface Param extends Type {
  readonly name: string
}
interface Type {
  readonly type: TypeName
  readonly isList: boolean
  readonly mayBeNull: boolean
}
export type TypeName = keyof typeof TYPES

const HEX = (digits: string): { readonly type: string; readonly pattern: string } => ({
  type: 'string',
  pattern: `^0x${digits}$`,
})
const NUMBER = {
  anyOf: [HEX('[0-9a-f]{1,16}'), { enum: ['latest', 'safe', 'finalized', 'earliest', 'pending'] }],
}

/** JSON Schemas by type name. Capitalised names are objects of the Ethereum execution API specification. */
export const TYPES = {
  address: HEX('[0-9a-fA-F]{40}'),
  block: {
    description: 'number, tag, hash, or an object of EIP-1898',
    anyOf: [NUMBER, HEX('[0-9a-f]{64}'), { type: 'object' }],
  },
  boolean: { type: 'boolean' },
  bytes: HEX('([0-9a-f]{2})*'),
  call: { description: 'transaction fields such as from, to, gas, value and input', type: 'object' },
  decimal: { type: 'number' },
  filter: { description: 'fromBlock and toBlock, or blockHash; address; topics', type: 'object' },
  hash: HEX('[0-9a-f]{64}'),
  number: { description: 'number or tag of a block', ...NUMBER },
  object: { type: 'object' },
  quantity: { description: 'an integer without leading zeros', ...HEX('(0|[1-9a-f][0-9a-f]*)') },
  slot: { description: 'key of a storage slot, up to 32 bytes', type: 'string' },
  stateContext: {
    description: 'blockNumber, which may also be a tag or hash; transactionIndex',
    type: 'object',
  },
  stateFilter: { description: 'fromBlock and toBlock; address; slots', type: 'object' },
  text: { type: 'string' },
  traceFilter: {
    description: 'fromBlock, toBlock, fromAddress, toAddress, mode, after and count',
    type: 'object',
  },
  Block: { type: 'object' },
  Header: { type: 'object' },
  Log: { type: 'object' },
  Receipt: { type: 'object' },
  Transaction: { type: 'object' },
} as const satisfies Record<string, Json>

/** Parses a method's signature, and asserts that each of its types is in TYPES. */
export function signatureOf({ about }: { readonly about: string }): Signature {
  const parts = /^(.*)→ (\S+): (.+)$/.exec(about)
  assert(parts !== null, `malformed method signature "${about}"`)
  const [, params = '', result = '', text = ''] = parts
  return {
    params: params
      .split(',')
      .map((param) => param.trim())
      .filter((param) => param !== '')
      .map(readParam),
    result: readType(result),
    text,
  }
}

function readParam(param: string): Param {
  const [name = '', type = name] = param.split(':')
  return { name: name.replace('?', ''), ...readType(type) }
}

function readType(written: string): Type {
  const [, name = '', list, optional] = /^(\w+)(\[\])?(\?)?$/.exec(written) ?? []
  assert(Object.hasOwn(TYPES, name), `unknown type "${written}" in method signature`)
  return { type: name as TypeName, isList: list !== undefined, mayBeNull: optional !== undefined }
}
