import assert from 'node:assert/strict'
import test from 'node:test'
import { ResponseReader } from './response-reader.ts'

const OK = 'HTTP/1.1 200 OK\r\n'
const STREAMS: Record<string, { stream: string; bodies: string[] }> = {
  'responses with a length': {
    stream: `${OK}Content-Length: 3\r\n\r\nabc${OK}content-length: 0\r\n\r\n${OK}Content-Length: 1\r\n\r\nd`,
    bodies: ['abc', '', 'd'],
  },
  'chunked responses': {
    stream: `${OK}Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\na\r\n0\r\n\r\n56789\r\n0\r\n\r\n`.repeat(2),
    bodies: ['ab0\r\n\r\n56789', 'ab0\r\n\r\n56789'],
  },
  'WebSocket messages of each length, in fragments and around a ping': {
    stream: [
      'HTTP/1.1 101 Switching Protocols\r\n\r\n',
      '\x01\x02ab\x89\x01p\x00\x01c\x80\x00',
      `\x81\x7e\x00\x80${'d'.repeat(128)}`,
      `\x81\x7f\0\0\0\0\0\x01\0\0${'e'.repeat(65_536)}`,
    ].join(''),
    bodies: ['abc', 'd'.repeat(128), 'e'.repeat(65_536)],
  },
}

for (const [name, { stream, bodies }] of Object.entries(STREAMS))
  test(`ResponseReader reads ${name}, however the bytes arrive`, () => {
    const bytes = Buffer.from(stream, 'latin1')
    for (const size of [1, 2, 3, 5, 7, 64, bytes.length]) {
      const read: string[] = []
      let body = ''
      const reader = new ResponseReader({
        onHead: (head) => assert.match(head, /^HTTP/),
        onBody: (piece) => void (body += piece.toString()),
        onEnd() {
          read.push(body)
          body = ''
        },
      })

      for (let at = 0; at < bytes.length; at += size) reader.push(bytes.subarray(at, at + size))
      assert.deepEqual(read, bodies, `in pieces of ${size} bytes`)
    }
  })
