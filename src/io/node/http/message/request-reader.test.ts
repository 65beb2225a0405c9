import assert from 'node:assert/strict'
import test from 'node:test'
import fc from 'fast-check'
import { limitValues } from '#io/node/http/limits.ts'
import { createHeadReader } from './head-reader.ts'
import type { RequestHead } from './request-head.ts'
import { Rejection, RequestReader } from './request-reader.ts'
import { copyUnpooled } from './retained-bytes.ts'

const LIMITS = { ...limitValues(), bodyBytesMax: 1e6 }
const START = 'POST / HTTP/1.1\r\nHost: localhost\r\n'
const createReader = () => new RequestReader(LIMITS, createHeadReader(LIMITS))
const readOf = (text: string): Buffer => copyUnpooled(Buffer.from(text))

test('RequestReader copies a head that arrives byte by byte only a few times', () => {
  const reader = createReader()
  const capacities = new Set<number>()
  for (const character of `${START}X-Slow: ${'x'.repeat(10_000)}`) {
    reader.add(readOf(character))
    assert.equal(reader.takeHead(), undefined)
    reader.keep()
    capacities.add(reader.heldBytes)
  }
  assert.ok(capacities.size < 30, `${capacities.size} buffers`)
})

test('RequestReader leaves earlier bodies intact, however the reads fall, and then rejects an oversized head', () => {
  const lengths = fc.array(fc.nat(60_000), { maxLength: 4 })
  const reads = fc.array(fc.tuple(fc.integer({ min: 50, max: 65_536 }), fc.boolean()), { minLength: 1 })
  const property = fc.property(lengths, reads, (bodyLengths, plan) => {
    const sent = bodyLengths.map((length, i) => `${i}`.repeat(length))
    const requests = sent.map((body) => `${START}Content-Length: ${body.length}\r\n\r\n${body}`)
    let rest = `${requests.join('')}${START}X-Giant: ${'x'.repeat(LIMITS.headBytesMax)}`
    const reader = createReader()
    const bodies: Uint8Array[] = []
    let head: ReturnType<RequestReader['takeHead']>
    const parse = (): void => {
      for (; (head ??= reader.takeHead()) !== undefined && !(head instanceof Rejection); head = undefined) {
        const body = reader.takeBody(head as RequestHead)
        if (body === undefined) return
        bodies.push(body as Uint8Array)
      }
    }
    for (let i = 0; rest !== ''; i++) {
      const [length, isBusy] = plan[i % plan.length] ?? assert.fail()
      reader.add(readOf(rest.slice(0, length)))
      rest = rest.slice(length)
      if (!isBusy || rest === '') parse()
      reader.keep()
    }
    assert.equal((head as Rejection).status, 431)
    assert.deepEqual(
      bodies.map((body) => new TextDecoder().decode(body)),
      sent,
    )
  })
  fc.assert(property)
})
