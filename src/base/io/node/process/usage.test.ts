import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { findListenerPid } from './listener.ts'
import { directoryBytes, ownUsage, processUsage } from './usage.ts'

const onLinux = process.platform === 'linux' ? {} : { skip: 'requires Linux' }

test('ownUsage agrees with processUsage for the same process', onLinux, () => {
  const own = ownUsage()
  const seen = processUsage(process.pid)
  assert.ok(own.cpuSeconds > 0)
  assert.ok(seen !== undefined)
  assert.ok(Math.abs(seen.cpuSeconds - own.cpuSeconds) < 0.2)
  assert.ok(Math.abs(seen.memoryBytes - own.memoryBytes) < own.memoryBytes / 2)
  assert.equal(processUsage(2 ** 30), undefined)
})

test('findListenerPid finds the process behind a port or a socket', onLinux, async () => {
  const folder = mkdtempSync(join(tmpdir(), 'drover-listener-'))
  const path = join(folder, 'node.ipc')
  const tcp = createServer()
  const unix = createServer()
  try {
    await Promise.all([once(tcp.listen(0, '127.0.0.1'), 'listening'), once(unix.listen(path), 'listening')])
    const { port } = tcp.address() as AddressInfo
    assert.equal(findListenerPid(`ws://127.0.0.1:${port}`), process.pid)
    assert.equal(findListenerPid(`ipc:${path}`), process.pid)
    assert.equal(findListenerPid(`http://localhost:${port}`), process.pid)
    assert.equal(findListenerPid(`http://127.0.0.2:${port}`), undefined)
    assert.equal(findListenerPid(`http://10.0.0.1:${port}`), undefined)
    assert.equal(findListenerPid(`ipc:${path}.not`), undefined)
  } finally {
    tcp.close()
    unix.close()
    rmSync(folder, { recursive: true })
  }
})

test('directoryBytes sums the disk usage of the files', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'drover-folder-'))
  try {
    writeFileSync(join(folder, 'store'), new Uint8Array(100_000).fill(1))
    const bytes = await directoryBytes(folder)
    assert.ok(bytes >= 100_000 && bytes < 200_000, String(bytes))
    assert.equal(await directoryBytes(join(folder, 'none')), 0)
  } finally {
    rmSync(folder, { recursive: true })
  }
})
