"""An operator works through the ingesters as quickly as the manual allows."""

from simulation.nodes import ENDINGS
from simulation.operations import use_all_nodes
from simulation.recovery import heal
from simulation.steps import NotPossible, in_cluster, step


@step(0.6, share=0.6, fits=in_cluster, is_exclusive=True, how=ENDINGS, times=(1, 2))
def maintain(world, rng, *, how, times=1):
    """Take each ingester down as soon as /ring allows; some get a new disk."""
    heal(world)
    if world.factor < 3:
        raise NotPossible
    for node in rng.sample(nodes := world.members("ingester"), len(nodes)) * times:
        with node.reserved():
            world.disturb()
            node.end(how)
            use_all_nodes(world, rng)
            if rng.random() < 0.5:
                node.end("stop")  # ends its merge process too
                node.disk.erase()
                world.note_lost_disk(node)
        heal(world)
