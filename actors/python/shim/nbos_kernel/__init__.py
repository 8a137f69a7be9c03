"""The Python child of a replica: a standard ipykernel that can say what a cell changed.

The process serves the five Jupyter sockets like any IPython kernel and, beside them, one unix
stream socket (the side channel) to the replica that started it. After every ``execute_request``
it sends the *delta* of the cell: the groups of variables that changed, each as one opaque pickle.
On a standby the same process installs deltas that were captured elsewhere.

Notebooks are offered ``__all__``, ``simulated`` and ``callbacks``, as ``tests/offered.txt`` lists them. No other module is offered.
A new module goes into ``internal/``.

Files that others name, and that therefore lie in no folder:

- ``__main__``   starts a kernel; ``zygote`` imports once and forks kernels. The node runs both.
- ``simulated``  memory of simulated GPUs, for notebooks
- ``forks``      tells the forks of a session apart, for notebooks
- ``stored``     the names that stored state has for functions and classes of this package

The folders. Each imports from those above it only; a test compares the imports with this order:

- ``compat/``    the private names of other libraries that this package relies on, a file for each library
  - ``library``          the form of such a list; ``check``  when the installed versions are compared with it
- ``wire/``      the side channel
  - ``frames``           their form; ``streams``  bytes without copies
  - ``chunks``           large memory by its content; ``delta``  what is sent of a change
  - ``side``             the socket, its reader thread, and what happens when the node is gone; ``calls``  requests that wait for an answer
- ``project/``   the files that cells write, where hosts have disks of their own
  - ``directory``        what changed below the working directory, and what came from elsewhere
  - ``courier``          sends files while their cell runs; ``ripeness``  which of them are finished
  - ``disks``            which files only this host has
  - ``tree``             one look at all that is there; ``watch``  which files have changed, beside many
- ``packages/``  what notebooks install, which belongs to their project
  - ``environment``      the virtual environment over the cluster's, and how a process takes it on; ``installed``  what is in it
  - ``terminal``         the same environment for a terminal's shell
  - ``script``           what a notebook's first cell says that it needs; ``renewal``  the packages of a project after a change of Python
  - ``baggage``          takes them to other hosts; ``parcel``  how one travels; ``notes``  what the kernels of a host know of them
  - ``shelf``            those that the cluster keeps for new kernels of the project
- ``objects/``   what is known of a single object
  - ``kind``             the protocol for a kind of object: what hangs from it, how it travels, what the audit compares
  - ``digests``          helpers for the latter
  - ``classify``         which classes are the notebook's own, and which values cannot change; ``bytecode``  the names in compiled code
  - ``originals``        what installed modules had before the notebook changed them; ``singletons``  objects that travel by name
  - ``libraries``        to which library something belongs, and whether that one is known
  - ``codes``            code objects, and how another version of Python compiles them again
  - ``pins``             objects that cannot leave this process, and what stands in for them elsewhere
  - ``rebuild``          what all kinds may call where a pickle is loaded
- ``settings/``  state beside the variables
  - ``setting``          what each piece of it can be asked, and rows for most pieces; ``places``  those that share objects with variables
  - ``ambient``          plain data of the process: ``environment``, ``paths``, ``formats`` of files, ``sources`` of code made at run time,
    random ``generators``, switches of the ``process``; ``collector``  holds the garbage collector off
  - ``visible``          ``CUDA_VISIBLE_DEVICES``: the numbers that the notebook writes there, and the libraries that read it
  - ``imports``          installed modules that the notebook loaded; ``module_table``  those that it blocked or took out
  - ``modules``          modules that are its own and travel by value
  - ``patches``          attributes of installed modules that it changed; ``tables``  what it put into theirs
  - ``registries``       handlers and hooks that it registered; ``warning_filters``; ``decimals``  the context of decimal numbers
  - ``libraries``        settings of libraries, by ``library`` and a file for each large one: ``numpy_options``, ``torch_options``…
  - ``library_state``    settings of all other libraries: observed in their ``holders``, or asked of compiled code (``watches``)
  - ``hooks``            what it registered with IPython; ``magics``, ``extensions``; ``comms``  of widgets
  - ``options``          IPython's switches; ``database``  of ``%store``; ``hidden``  names that ``%who`` does not list
  - ``history``          ``In``, ``Out``, ``_``; ``ipython_objects``  IPython's objects that every process has
- ``kinds/``     what is known of objects of Python, a file for each theme, and of libraries, a file for each, named as the library
  - ``generated``        what the standard library puts into the notebook's classes, and puts there again in another version of Python
  - ``pickle_hooks``     the rules for objects of libraries that are not known: what their hooks leave out, native memory, files
- ``extras/``    rare kinds and rare settings: each file can be deleted
- ``gpu/``       ``devices``  the GPUs lent to the running cell; ``driver``  those that CUDA was started with
  - ``aside``            why a process cannot leave its GPUs as it is
  - ``offload``          what the session has on GPUs: torch's tensors, by ``residents``, ``cuda`` and ``internal/gpu/``;
    ``sums``  tells whether memory has changed
  - ``torch_state``      the random generators of the GPUs, queued seeds and the current device
- the way of a cell, in ``internal/``. Each folder's ``__init__`` lists its files; ``graph/`` only has their released names.
  - ``analyse/``         reads its code
  - ``groups/``          knows which variables share objects; ``encode/``  turns such a group into bytes, and back
  - ``session/``         holds what the process knows of its session
  - ``reach/``           finds what the cell can reach there, before it runs
  - ``parts/``           cuts large groups; ``detect/``  finds what the cell has changed
  - ``apply/``           installs that change in another process
- ``audit/``     ``auditor``  compares what a delta makes in ``scratch``, another process, by ``digest``
- ``saves/``     save points: ``loops``  has ``save`` and ``steps``; ``checkpoints``  the same for loops of libraries
  - ``points``           one save point, and when the next is due; ``rest``  the code with which a cell goes on
- ``callbacks/`` save points for ``transformers`` and ``lightning``; notebooks import them
- ``run/``       the process
  - ``saver``            captures a save point and waits for its commit; help for ``%resume``
  - ``app``              its start, without what a kernel under a replica does not need; ``late_env``  what a kernel started ahead is told
  - ``kernel``           ipykernel's request handling with capture and apply hooked in; ``turns``  apply takes its turn among the requests
  - ``shield``           which moments of a cell an interrupt may cut; ``shell``  tracebacks without lines of this package
  - ``exits``            asks the replica for a restart when the notebook's code ends its kernel
  - ``history_magics``   help for ``%undo`` and its relatives, which the replica answers
  - ``cuda_watch``       tells when CUDA has started, found no GPU or failed; ``gpu_magic``  help for ``%%gpu`` and ``%gpu``
  - ``debugger``         debugpy, loaded only when a client debugs; ``comm_routes``  which shell gets the messages of a widget

Any other folder in ``internal/`` has the place of its namesake in that order:

- ``project/``   ``identity``  which file a path or an object means; ``renames``  where the files of stored objects are after a rename
- ``packages/``  ``builder``  builds a project's own Python with uv or micromamba; ``own``  keeps a process in step with it
- ``objects/``   ``plugins``  the entry points by which kinds are found
- ``settings/``  ``opened``  the files that stored objects have open, so that each gets its own again
- ``audit/``     ``check``  has copies tried before a move; ``trust``, ``ledger``  which of them; ``trial``, ``examiner``  the other
  process; ``description``, ``comparison``  what it compares
- ``run/``       ``gpu_release``  frees the GPUs for another session; ``inbox``  the frames that wait for their turn
"""

from nbos_kernel.forks import fork_index
from nbos_kernel.gpu.devices import Device, gpus
from nbos_kernel.internal import version as _version
from nbos_kernel.objects.kind import Kind
from nbos_kernel.saves.loops import save, steps

__all__ = ["Device", "Kind", "fork_index", "gpus", "save", "steps"]
__version__ = _version.VERSION
