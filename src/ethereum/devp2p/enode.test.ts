import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dialCandidates, hostOfLink, ownEnode, parseEnode } from './enode.ts'

const enode = (address: string): string => `enode://${'aB'.repeat(64)}@${address}`

test("dialCandidates lists the master's host first, then the address that the node advertises", () => {
  const hosts = (address: string, link: string): string =>
    dialCandidates(parseEnode(enode(address)), hostOfLink(link))
      .map(({ host, port }) => `${host} ${port}`)
      .join(', ')
  assert.equal(hosts('127.0.0.1:30303?discport=0', 'unix:m1'), '127.0.0.1 30303')
  assert.equal(hosts('[2001:db8::1]:1', 'm1.example:8641'), 'm1.example 1, 2001:db8::1 1')
  assert.equal(hosts('192.0.2.1:1', '[::1]:8641'), '::1 1, 192.0.2.1 1')
})

test('parseEnode rejects an address without a key or a valid port', () => {
  for (const wrong of ['127.0.0.1:30303', enode('127.0.0.1:0'), enode('127.0.0.1:70000'), enode('host')])
    assert.throws(() => parseEnode(wrong), { code: 'peer/address' })
})

test('ownEnode is complete for each form of address that a socket or a link reports', () => {
  const hosts = {
    '10.0.0.7:4000': '10.0.0.7',
    '::ffff:10.0.0.7:4000': '10.0.0.7',
    'fe80::1%eth0:4000': '[fe80::1]',
    'local:': '127.0.0.1',
  }
  for (const [address, host] of Object.entries(hosts))
    assert.equal(ownEnode(new Uint8Array(64), hostOfLink(address)), `enode://${'00'.repeat(64)}@${host}:9`)
})
