import assert from 'node:assert/strict'
import { test } from 'node:test'
import { callerAddress, createCallerResolver } from './caller-address.ts'

test('callerAddress maps all addresses of an IPv6 /64 to one caller', () => {
  const same = [
    ['2001:db8:1:2::1', '2001:db8:1:2:ffff::9'],
    ['2001:db8::1', '2001:db8:0:0:1:2:3:4'],
    ['2001:DB8:01:2::1', '2001:db8:1:2::2'],
    ['::ffff:192.0.2.1', '192.0.2.1'],
    ['fe80::1%eth0', 'fe80::2%eth1'],
  ] as const
  for (const [one, other] of same) assert.equal(callerAddress(one), callerAddress(other))
  assert.notEqual(callerAddress('2001:db8:1:2::1'), callerAddress('2001:db8:1:3::1'))
  assert.notEqual(callerAddress('192.0.2.1'), callerAddress('192.0.2.2'))
})

test('createCallerResolver picks the last forwarded address that is not a trusted proxy', () => {
  const find = createCallerResolver(['127.0.0.1', '::1', '10.0.0.0/8', 'fd00::/9'])
  const client = (remote: string, forwarded?: string): string | undefined =>
    find?.({ remote, headers: { 'x-forwarded-for': forwarded } })
  assert.equal(client('192.0.2.1', '192.0.2.9'), '192.0.2.1', 'an unknown peer may write anything')
  assert.equal(client('127.0.0.1'), '127.0.0.1')
  assert.equal(client('127.0.0.1', '192.0.2.9'), '192.0.2.9')
  assert.equal(client('10.1.2.3', '192.0.2.8, 192.0.2.9:443, 10.9.9.9'), '192.0.2.9')
  assert.equal(client('11.1.2.3', '192.0.2.9'), '11.1.2.3')
  assert.equal(client('::1', '10.0.0.1'), '10.0.0.1', 'a caller may be in the network of the proxies')
  assert.equal(client('fd7f::1', '[2001:db8:1:2::7]:80'), '2001:db8:1:2')
  assert.equal(client('::ffff:10.1.2.3', '::ffff:192.0.2.9'), '192.0.2.9')
  assert.equal(client('::10.1.2.3', '192.0.2.9'), '0:0:0:0', 'an IPv6 address that is not mapped')
  assert.equal(client('fd80::1', '192.0.2.9'), 'fd80:0:0:0')
})

test('createCallerResolver rejects an invalid network', () => {
  for (const wrong of ['', 'proxy', '10.0.0', '10.0.0.256', '10.0.0.0/33', '10.0.0.0/', ':::/1', '1::2::3'])
    assert.equal(createCallerResolver([wrong]), undefined, wrong)
  for (const notDecimal of ['10.1', '010.0.0.1', '0xa.0.0.1', '167772161', '::ffff:0xa.0.0.1'])
    assert.equal(createCallerResolver([notDecimal]), undefined, notDecimal)
  for (const right of ['10.0.0.0/32', '0.0.0.0/0', '::/0', '2001:db8::1'])
    assert.ok(createCallerResolver([right]))
})
