import assert from 'node:assert/strict'
import test from 'node:test'
import { METHODS } from './method-table.ts'
import { openRpcDocument } from './open-rpc.ts'

interface Document {
  readonly methods: readonly {
    readonly name: string
    readonly summary: string
    readonly params: readonly {
      readonly name: string
      readonly required: boolean
      readonly schema: unknown
    }[]
    readonly result: { readonly schema: unknown }
  }[]
}

const { methods } = openRpcDocument('drover/test') as unknown as Document

test('openRpcDocument lists every method with its parameters and result', () => {
  assert.deepEqual(
    methods.map(({ name }) => name),
    Object.keys(METHODS),
  )
  const proof = methods.find(({ name }) => name === 'eth_getProof')
  const schema = (name: string) => ({ $ref: `#/components/schemas/${name}` })
  assert.deepEqual(proof?.params, [
    { name: 'address', required: true, schema: schema('address') },
    { name: 'slots', required: true, schema: { type: 'array', items: schema('slot') } },
    { name: 'block', required: false, schema: schema('block') },
  ])
  const receipt = methods.find(({ name }) => name === 'eth_getTransactionReceipt')
  assert.deepEqual(receipt?.result.schema, { anyOf: [schema('Receipt'), { type: 'null' }] })
})

test('optional parameters come last in every method, because parameters are positional', () => {
  for (const { name, params } of methods) {
    const order = params.map(({ required }) => required)
    assert.deepEqual(
      order,
      order.toSorted((a, b) => Number(b) - Number(a)),
      name,
    )
  }
})
