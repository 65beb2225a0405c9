/** Decodes a struct from a table of its fields, and has the decoders of the types that several structs use. */
import { fixedBytes, quantity } from './geth-hex.ts'
import { fieldNames, inside, type Location, objectOf, structFields } from './go-struct.ts'

/** Decodes the value of one field. */
export type Read = (value: unknown, at: Location) => unknown

/** Maps each field of geth's struct to Drover's name for it, and to its decoder. */
type Fields = Readonly<Record<string, { readonly ours: string; readonly read: Read }>>

export interface Struct {
  /** The struct's Go type. */
  readonly type: string
  readonly fields: Fields
  readonly names: ReadonlyMap<string, string>
}

/** Describes a struct of this Go type for {@link readFields}. */
export function struct(type: string, fields: Fields): Struct {
  return { type, fields, names: fieldNames(...Object.keys(fields)) }
}

/**
 * Decodes a struct into an object with Drover's names. As in Go, null unsets a field.
 *
 * @throws RpcFailure with geth's message for the first invalid field
 */
export function readFields(value: unknown, { type, fields, names }: Struct, at: Location): object {
  const out: Record<string, unknown> = {}
  for (const [name, given, key] of structFields(objectOf(value, at, type), names)) {
    const { ours, read } = fields[name] as Fields[string]
    if (given === null) delete out[ours]
    else out[ours] = read(given, inside(at, key))
  }
  return out
}

/** Decodes a quantity of 256 bits. */
export const big: Read = (value, { index }) => quantity(value, 256, { index, type: '*hexutil.Big' })

/** Decodes a quantity of 64 bits. */
export const uint64: Read = (value, { index }) => quantity(value, 64, { index, type: 'hexutil.Uint64' })

/** Decodes an address. */
export const bytes20: Read = (value, { index }) => fixedBytes(value, 20, { index, type: 'common.Address' })
