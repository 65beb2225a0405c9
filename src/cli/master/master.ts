/** `drover master`: runs a master, which publishes the blocks of a node to the feed. */
import { genesisLimits } from '#ethereum/chain/fork/limits.ts'
import { httpLimits } from '#base/io/node/http/limits.ts'
import { kafkaLimits } from '#cluster/feed/kafka/limits.ts'
import { storeLimits } from '#store/lmdb/limits.ts'
import { masterLimits } from '#master/limits.ts'
import { gossipLimits } from '#cluster/gossip/limits.ts'
import { defineCommand } from '#cli/command.ts'
import { masterCommandOptions } from '#service/options/roles/master.ts'
import { runMaster } from '#service/master/master.ts'

export const masterCommand = defineCommand({
  name: 'master',
  description:
    'Follows an unmodified node, proves each block against its header, and publishes the block with its state changes to the feed. It executes the block if it can, and otherwise takes the changes from the node. Also forwards the requests that only the node can serve.',
  examples: [
    'drover master --id m1 --client ipc:/var/lib/geth/geth.ipc --chain mainnet \\\n    --feed 127.0.0.1:8650 --join 127.0.0.1:8650 --datadir ./m1',
    'drover master --id m1 --client ws://127.0.0.1:8546 --genesis genesis.json \\\n    --feed 127.0.0.1:8650 --join 127.0.0.1:8650 --datadir ./m1',
  ],
  featured: [
    'id',
    'feed',
    'join',
    'listen',
    'advertise',
    'client',
    'chain',
    'datadir',
    'genesis',
    'host',
    'port',
    'secret-file',
  ],
  options: masterCommandOptions,
  limits: {
    ...kafkaLimits,
    ...httpLimits,
    ...masterLimits,
    ...storeLimits,
    ...genesisLimits,
    ...gossipLimits,
  },
  run: runMaster,
})
