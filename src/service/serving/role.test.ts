import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { MessageChannel } from 'node:worker_threads'
import type { NoMethods } from '#base/io/channel.ts'
import { Fault } from '#base/lib/fault.ts'
import { openScope } from '#base/lib/scope.ts'
import { type RoleContext, type RolePart, runRole, startParts } from './role.ts'
import type { RoleThreads } from './rpc-threads.ts'

interface Methods {
  report(): void
}

/** Starts an owner and one part in this thread. */
async function startRole(t: TestContext, report: Methods['report']) {
  const scope = openScope('owner')
  t.after(() => scope.close())

  const { port1, port2 } = new MessageChannel()
  const serve = async (_: never, { owner }: RoleContext<Methods, NoMethods>) => owner.serve({ report })
  const { ended } = runRole(serve, port2, { localReplica: undefined })

  const part = Promise.withResolvers<RolePart<NoMethods, Methods>>()
  const threads: RoleThreads = { count: 1, connect: (onThread) => onThread(0, port1) }
  await startParts<NoMethods, Methods>(threads, (added) => (part.resolve(added), {}), scope)
  return { channel: (await part.promise).channel, ended, scope }
}

test("a bug in a part's method ends that thread, and does not reach the owner", async (t) => {
  const bug = new TypeError('a bug')
  const { channel, ended, scope } = await startRole(t, () => {
    throw bug
  })

  await Promise.all([
    assert.rejects(channel.request('report', undefined), { code: 'scope/closed' }),
    assert.rejects(ended, bug),
  ])
  assert.equal(scope.signal.aborted, false)
})

test("a Fault in a part's method is the result of that call", async (t) => {
  const { channel } = await startRole(t, () => {
    throw new Fault('disk/full', 'no space')
  })
  await assert.rejects(channel.request('report', undefined), { code: 'disk/full' })
})
