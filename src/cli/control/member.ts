/** Starts a member of the control store in a home. */
import { flushCompileCache } from 'node:module'
import { createRuntime, type Runtime } from '#cli/shared/runtime.ts'
import { secretFrom } from '#cli/shared/secret.ts'
import { controlLimits } from '#control/client/limits.ts'
import { urlOf } from '#lib/url-format.ts'
import { checksum } from '#io/node/checksum/crc32c.ts'
import { createDisk } from '#io/node/disk/disk.ts'
import { lockDirectory } from '#io/node/disk/directory-lock.ts'
import {
  createBufferSweeper,
  createHeapMemory,
  createProcessMemory,
  joinMemories,
} from '#io/node/memory/memory.ts'
import { startMemoryGuard } from '#io/memory-guard.ts'
import { isLocal } from '#io/net/transport.ts'
import type { OptionValues } from '#lib/options.ts'
import { startControlMember } from '#control/server/control.ts'
import { controlMemberLimits } from '#control/server/limits.ts'
import { controlMetrics } from '#control/server/metrics.ts'
import type { memberOptions } from '#control/server/options.ts'
import { createControlHttp } from '#control/server/api/http.ts'
import { defaultSizes } from '#control/server/settings.ts'
import type { MemberAddress } from '#control/codec/raft-messages.ts'
import { DEFAULT_ADDRESS, memberIn, wrong } from './options.ts'

type Values = Parameters<typeof createRuntime>[1] &
  OptionValues<typeof memberOptions> & { readonly memoryMaxBytes?: number | undefined }

/**
 * Checks the options, and makes the member's home. The member lives as long as the home's scope.
 * @throws Fault options/control, options/secret
 */
export function prepareMember(values: Values): {
  runtime: Runtime
  start(): Promise<{ address: string; url: string | undefined }>
} {
  flushCompileCache() // this code was loaded after the command's
  const runtime = createRuntime('control', {
    ...values,
    httpConnectionsMax: controlMemberLimits.controlConnectionsMax.value,
  })
  const { controlId: id, controlDataPath: dataPath, controlHost: host, controlPort: port } = values
  const { scope, secret, log, meter } = runtime
  if (id === undefined || dataPath === undefined)
    throw wrong('a member of the control store needs --control-id and --control-datadir')
  const founders = foundersIn(values.controlInitialCluster ?? [])
  const listen =
    values.controlListen ?? founders.find((founder) => founder.id === id)?.address ?? DEFAULT_ADDRESS
  const token = tokenIn(values, secret)
  const start = async () => {
    const disk = createDisk(dataPath)
    scope.defer(lockDirectory(dataPath, { code: 'control/locked', what: 'control store' }))
    const memory = joinMemories(createHeapMemory(), createProcessMemory({ maxBytes: values.memoryMaxBytes }))
    const { isShort: isShortOfMemory } = startMemoryGuard({ ...runtime, memory }, scope)
    const running = await startControlMember(
      { ...defaultSizes, ...values, id, initialMembers: founders, listen, secret },
      { ...runtime, disk, checksum, isShortOfMemory, afterTurn: setImmediate },
    )
    scope.defer(() => running.close())
    scope.spawn('keep the control store', () => running.failed)
    const { driver, address } = running
    const { gate, handle } = createControlHttp(driver, {
      token,
      onRequestBytes: createBufferSweeper(),
      metrics: controlMetrics(driver.member, meter),
    })
    const http =
      port === undefined
        ? undefined
        : await runtime.listen(
            {
              kind: 'control-http',
              host,
              port,
              gate,
              bodyBytesMax: controlLimits.controlRequestBytesMax.value,
            },
            handle,
          )
    const url = http && urlOf(http)
    log.info('a member of the control store is listening', { id, address, url })
    if (driver.member.raft.log.lastIndex === 0)
      log.info('this member is no founder, and waits for `drover control add`', { id })
    return { address, url }
  }
  return { runtime, start }
}

function foundersIn(words: readonly string[]): MemberAddress[] {
  const founders = words.map(memberIn)
  const membersMax = controlLimits.controlMembersMax.value
  if (founders.length > membersMax)
    throw wrong(`--control-initial-cluster names more than ${membersMax} members`)
  if (new Set(founders.flatMap(({ id, address }) => [id, address])).size < 2 * founders.length)
    throw wrong('--control-initial-cluster names an id or an address twice')
  return founders
}

function tokenIn(
  { controlToken, controlTokenPath, controlHost, controlPort }: Values,
  secret: string | undefined,
): string | undefined {
  const token = secretFrom('control-token', controlToken, controlTokenPath)
  if (token !== undefined && token === secret)
    throw wrong('--control-token travels in plain HTTP: do not use the secret of the cluster')
  if (
    token === undefined &&
    controlPort !== undefined &&
    (secret !== undefined || !isLocal(`${controlHost}:${controlPort}`))
  )
    throw wrong('--control-port would let strangers write to the control store: add --control-token-file')
  return token
}
