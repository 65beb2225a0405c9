import assert from 'node:assert/strict'
import test from 'node:test'
import type { DevCommand } from '#cluster/status/page/dev-commands.ts'
import type { ChannelMailbox, ChannelMessage } from '#base/io/channel.ts'
import { serveDevCommands, connectDevControl } from './dashboard-channel.ts'

/** Returns both ends of an in-memory channel. */
function channel(): readonly [ChannelMailbox, ChannelMailbox] {
  const handlers: ((message: ChannelMessage) => void)[] = []
  const end = (own: number): ChannelMailbox => ({
    post: (message) => handlers[1 - own]?.(structuredClone(message)),
    onMessage: (handler) => void (handlers[own] = handler),
  })
  return [end(0), end(1)]
}

const CAPABILITIES = { stoppable: ['r1'], stopped: [], replaceBlocks: 3, request: 'curl' }

test('serveDevCommands executes a dashboard command and returns the reason for a failure', async () => {
  const [dev, dashboard] = channel()
  const control = connectDevControl(dev)
  assert.equal(control(), undefined)
  const commands: DevCommand[] = []
  serveDevCommands(
    dashboard,
    () => CAPABILITIES,
    async (command) => {
      if (command.kind === 'replaceBlocks') throw new Error('too few blocks')
      commands.push(command)
    },
  )
  assert.deepEqual(control()?.capabilities, CAPABILITIES)
  await control()?.execute({ kind: 'stop', id: 'r1' })
  assert.deepEqual(commands, [{ kind: 'stop', id: 'r1' }])
  await assert.rejects(async () => control()?.execute({ kind: 'replaceBlocks' }), /too few blocks/)
})

test('serveDevCommands executes one command at a time, and announces what it has changed', async () => {
  const [dev, dashboard] = channel()
  const control = connectDevControl(dev)
  let stopped: string[] = []
  serveDevCommands(
    dashboard,
    () => ({ ...CAPABILITIES, stopped }),
    async (command) => {
      const before = stopped
      await new Promise(setImmediate)
      if (command.kind === 'stop') stopped = [...before, command.id]
    },
  )
  await Promise.all(['r1', 'r2'].map((id) => control()?.execute({ kind: 'stop', id }) ?? assert.fail()))
  assert.deepEqual(control()?.capabilities.stopped, ['r1', 'r2'])
})

test('serveDevCommands sends the capabilities again to a restarted dashboard', () => {
  const [dev, dashboard] = channel()
  serveDevCommands(
    dashboard,
    () => CAPABILITIES,
    async () => {},
  )
  const control = connectDevControl(dev)
  assert.deepEqual(control()?.capabilities, CAPABILITIES)
})
