/** Runs the Compose file under Docker on one machine, with the commands of docs/production/containers.md. */
import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { DocsPage } from '#test/support/docs-page.ts'
import { KUBERNETES } from '#test/support/prerequisites.ts'
import { ROOT } from '#tools/release/bundle.ts'
import { startCallers } from './callers.ts'
import { startChain } from './chain.ts'
import { IMAGE } from './images.ts'
import { ADDRESS, sh, startDaemon } from './namespaces.ts'
import { commandOf, runStep, until } from './steps.ts'

const GUIDE = new DocsPage('production/containers.md', 'Compose')
const COMPOSE = 'docker compose -f deploy/compose.yaml'

/** Returns whether every step has passed. */
export async function runCompose(images: string): Promise<boolean> {
  const [chain] = await Promise.all([startChain(), startDocker(images)])
  const commands = GUIDE.steps.map(({ command }) => command)
  const healthy = () => until(commands.at(-1) ?? '', /^Healthy/)
  const setForReplica = (line: string) => sh(`sed -i '/^replica:/a\\  ${line}' /etc/drover/drover.yaml`)
  const hasPassed = await runStep('compose', async () => {
    const init = `init --cluster prod --machines node1=${ADDRESS} --client ws://${ADDRESS}:8546`
    await sh(
      `mkdir /etc/drover; docker run --rm --user 0 --network host -v /etc/drover:/etc/drover ${IMAGE} ${init}`,
    )
    await setForReplica(`stateSyncEnode: enode://${chain.key}@${ADDRESS}:30303`)
    for (const command of commands.slice(0, -1)) await sh(command)
    await healthy()
    await sh(commandOf(GUIDE, 'rebuild a store'))
    await healthy()
    await until(`${commands.at(-1)} --members`, /state sync from +node1-replica/)

    const callers = await startCallers(`http://${ADDRESS}:8545`, chain)
    await sh(`sed -i '/^master:/a\\  clientTimeout: 11s' /etc/drover/drover.yaml`)
    await sh(commandOf(GUIDE, 'apply a change'))
    await until(`${COMPOSE} logs master`, /reloaded the cluster file.*master/)
    await healthy()
    const violations = await callers.check()
    assert.equal(await sh(`docker inspect --format {{.RestartCount}} $(${COMPOSE} ps --quiet)`), '0\n0')
    await sh(`${COMPOSE} logs >logs/compose.log; ${commandOf(GUIDE, 'uninstall')}`)
    assert.match(await sh('docker volume ls --quiet'), /drover_data/)
    return violations
  })
  if (!hasPassed) await sh(`${COMPOSE} logs >>logs/compose.log`)
  return hasPassed
}

async function startDocker(images: string): Promise<void> {
  const options = ['--iptables=false', '--bridge=none', '--oom-score-adjust=0']
  startDaemon('dockerd', '--containerd=/run/containerd/containerd.sock', ...options)
  // Compose builds an image only if it is missing.
  await until(`docker load --input ${images}/drover.tar
    for service in drover master; do docker tag ${IMAGE} drover-$service; done
    mkdir -p .docker/cli-plugins; ln -s ${KUBERNETES}/bin/docker-compose .docker/cli-plugins`)
  // Without CAP_SYS_RESOURCE, no container gets more files than this process may have.
  const filesMax = Number(await sh('ulimit -Hn'))
  const file = readFileSync(join(ROOT, 'deploy/compose.yaml'), 'utf8')
  mkdirSync('deploy')
  writeFileSync(
    'deploy/compose.yaml',
    file.replace(/(?<=nofile: )\d+/, (wanted) => String(Math.min(Number(wanted), filesMax))),
  )
}
