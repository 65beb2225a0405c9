import assert from 'node:assert/strict'
import test from 'node:test'
import { formatQuantity, formatValue } from './format.ts'

test('formatValue redacts a secret, and shows only the scheme, host and port of a secret URL', () => {
  const secret = { flag: 'secret', type: 'text', secret: 'value', help: '' } as const
  const masters = { flag: 'masters', type: 'list', secret: 'url', help: '' } as const
  assert.equal(formatValue(secret, 'tell nobody'), '••••')
  assert.equal(formatValue(secret, undefined), '')
  assert.equal(
    formatValue(masters, ['https://me:pass@node.example:8546/v3/KEY', 'http://127.0.0.1:8640/']),
    'https://••••@node.example:8546/••••,http://127.0.0.1:8640/',
  )
})

test('formatQuantity uses the largest unit that leaves no fraction', () => {
  const cases = [
    [5 * 1024 * 1024, 'bytes', '5 MiB'],
    [8_000_000, 'bytes', '8,000,000 B'],
    [1_500, 'ms', '1500ms'],
    [65_000, 'ms', '65s'],
    [1_800_000, 'ms', '30m'],
    [1_024, 'requests', '1,024 requests'],
  ] as const
  for (const [value, unit, text] of cases) assert.equal(formatQuantity(value, unit), text)
})
