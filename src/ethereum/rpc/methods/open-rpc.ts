/** Generates the OpenRPC document of `rpc.discover` (spec.open-rpc.org, 1.3.2) from the method table. */
import type { Json } from '#ethereum/rpc/encode/encode.ts'
import { METHODS } from './method-table.ts'
import { type Signature, signatureOf, TYPES } from './signature.ts'

/**
 * Builds the OpenRPC document that describes every method.
 *
 * @param version the server's version string
 */
export function openRpcDocument(version: string): Json {
  return {
    openrpc: '1.3.2',
    info: { title: 'Drover', version, description: 'Ethereum JSON-RPC API, served by read replicas' },
    methods: Object.entries(METHODS).map(([name, method]) => {
      const { params, result, text } = signatureOf(method)
      return {
        name,
        summary: text,
        paramStructure: 'by-position',
        params: params.map((param) => ({
          name: param.name,
          required: !param.mayBeNull,
          schema: schemaOf({ ...param, mayBeNull: false }),
        })),
        result: { name: 'result', schema: schemaOf(result) },
      }
    }),
    components: { schemas: TYPES },
  }
}

function schemaOf({ type, isList, mayBeNull }: Signature['result']): Json {
  const one = { $ref: `#/components/schemas/${type}` }
  const all = isList ? { type: 'array', items: one } : one
  return mayBeNull ? { anyOf: [all, { type: 'null' }] } : all
}
