import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { frameReader, OPCODE } from './frames.ts'

/** Takes the mask off, as a server sends frames. */
function serverFrame(opcode: number, payload: Buffer, isFinal = true): Buffer {
  const { length } = payload
  const size = length < 126 ? [length] : length < 65_536 ? [126, length >> 8, length & 255] : undefined
  assert(size !== undefined)
  return Buffer.concat([Buffer.from([(isFinal ? 0x80 : 0) | opcode, ...size]), payload])
}

function readIn(pieces: readonly Buffer[]): string[] {
  const said: string[] = []
  let text = ''
  const read = frameReader({
    piece: (bytes) => ((text += bytes.toString('latin1')), true),
    end: () => (said.push(text), (text = '')),
    control: (opcode, payload) => said.push(`${opcode}:${payload.toString('latin1')}`),
    malformed: (what) => said.push(what),
  })
  for (const piece of pieces) read(piece)
  return said
}

const bytesOf = (text: string): Buffer => Buffer.from(text, 'latin1')

test('texts are read whole wherever their frames are cut', () => {
  const text = fc.string({ maxLength: 300 }).map((part) => part.replaceAll(/[^ -~]/g, '-'))
  const cuts = fc.array(fc.nat(), { maxLength: 20 })
  fc.assert(
    fc.property(fc.array(fc.tuple(text, text)), cuts, (texts, places) => {
      const bytes = Buffer.concat(
        texts.flatMap(([a, b]) => [
          serverFrame(OPCODE.text, bytesOf(a), false),
          serverFrame(OPCODE.ping, bytesOf('?')),
          serverFrame(OPCODE.continuation, bytesOf(b)),
        ]),
      )
      const ends = places.map((place) => place % (bytes.length + 1)).toSorted((a, b) => a - b)
      const pieces = [...ends, bytes.length].map((end, i) => bytes.subarray(ends[i - 1] ?? 0, end))
      assert.deepEqual(
        readIn(pieces),
        texts.flatMap(([a, b]) => ['9:?', a + b]),
      )
    }),
  )
})

test('what no server without extensions sends ends the reading', () => {
  const cases: [bytes: number[], what: RegExp][] = [
    [[0xc1, 1, 65], /extension/],
    [[0x81, 0x81, 0, 0, 0, 0, 65], /masked/],
    [[0x82, 1, 65], /type 2/],
    [[0x89, 126, 0, 200], /long control/],
  ]
  for (const [bytes, what] of cases) {
    const [said, ...more] = readIn([Buffer.from(bytes), serverFrame(OPCODE.text, bytesOf('later'))])
    assert.match(said ?? '', what)
    assert.deepEqual(more, [])
  }
})
