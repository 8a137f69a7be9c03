import torch
torch.manual_seed(9)
torch.set_default_dtype(torch.float64)
torch.set_printoptions(precision=3)
net = torch.nn.Sequential(torch.nn.Linear(3, 4), torch.nn.Dropout(0.2), torch.nn.Linear(4, 1))
sizes = []
hook = net[0].register_forward_hook(lambda module, inputs, output: sizes.append(len(output)))
loader = torch.utils.data.DataLoader(torch.rand(6, 3), 4, shuffle=True)
optimizer = torch.optim.AdamW(net.parameters(), 0.1)
rates = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.5)
def epoch():
    for batch in loader:
        optimizer.zero_grad()
        net(batch).square().mean().backward()
        optimizer.step()
    rates.step()
    return net[2].weight.detach()
print(epoch(), rates.get_last_lr())
hook.remove()
print(epoch(), sizes)
