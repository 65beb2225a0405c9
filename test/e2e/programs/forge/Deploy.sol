// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.24;

import {vm} from "./Vm.sol";

contract Counter {
  uint256 public total;
  event Added(uint256 total);

  function add(uint256 amount) external {
    emit Added(total += amount);
  }
}

contract Deploy {
  function run() external {
    vm.startBroadcast();
    Counter counter = new Counter();
    for (uint256 i = 1; i <= 4; i++) counter.add(i);
  }
}
