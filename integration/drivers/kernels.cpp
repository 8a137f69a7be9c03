// Stand-ins for torch's CUDA kernels. Each runs torch's kernel for the processor on the host memory behind the device's.
// All else is torch's own: `torch.cuda`, the caching allocator, generators, autograd, autocast.
#include "runtime.h"

#include <ATen/CPUGeneratorImpl.h>
#include <ATen/Context.h>
#include <ATen/EmptyTensor.h>
#include <ATen/core/LegacyTypeDispatch.h>
#include <ATen/core/dispatch/Dispatcher.h>
#include <ATen/native/transformers/attention.h>
#include <ATen/ops/copy_native.h>
#include <ATen/ops/native_batch_norm.h>
#include <ATen/ops/native_batch_norm_backward.h>
#include <c10/core/CPUAllocator.h>
#include <c10/cuda/CUDAException.h>
#include <c10/cuda/CUDAStream.h>
#include <c10/util/ScopeExit.h>
#include <torch/library.h>

#include <set>

namespace {

using at::Tensor;
using Optional = std::optional<Tensor>;
using Names = std::set<std::string>;

// These launch no kernel, and stay torch's own.
const Names WITHOUT_KERNEL = {
    "aten::empty", "aten::empty_strided", "aten::resize_", "aten::set_", "aten::is_set_to", "aten::record_stream",
    "aten::_local_scalar_dense", "aten::_efficientzerotensor", "aten::_fused_sdp_choice"};
// These have one implementation for all devices, which goes to CUDA's kernels or to cuDNN without the dispatcher.
const Names FOR_ALL_DEVICES = {"aten::copy_", "aten::convolution", "aten::_convolution", "aten::convolution_backward"};
// These take indices in host memory too.
const Names INDEXING = {"aten::index", "aten::_index_put_impl_"};

// The copies with which a stand-in stores its results would not cross the bus of a real GPU.
thread_local int running_kernels = 0;

void launch(c10::Device device) {
    C10_CUDA_CHECK(standInLaunch(device.index(), c10::cuda::getCurrentCUDAStream(device.index())));
}

// A storage that has shrunk below its tensor counts as freed, whatever lies behind it.
void check_memory(const Tensor &tensor) {
    if (!tensor.defined() || !tensor.is_cuda() || !tensor.numel() || tensor._is_zerotensor()) return;
    size_t bytes = at::detail::computeStorageNbytes(tensor.sizes(), tensor.strides(), tensor.itemsize(), tensor.storage_offset());
    // Torch itself may refuse to give the address, before any kernel runs.
    const void *address = tensor.storage().data();
    C10_CUDA_CHECK(standInAccess(bytes <= tensor.storage().nbytes() ? address : nullptr, bytes));
}

// Host tensors over the memory of one call's arguments. What is one tensor or one memory on the device is one here too.
class Aliases {
public:
    Tensor of(const Tensor &tensor) {
        if (!tensor.defined() || !tensor.is_cuda()) return tensor;
        for (auto &[original, alias] : tensors)
            if (original.is_same(tensor)) return alias;
        Tensor alias = at::detail::make_tensor<c10::TensorImpl>(memory_of(tensor), c10::DispatchKeySet(c10::DispatchKey::CPU), tensor.dtype());
        alias.unsafeGetTensorImpl()->set_sizes_and_strides(tensor.sizes(), tensor.strides(), tensor.storage_offset());
        alias._set_conj(tensor.is_conj());
        alias._set_neg(tensor.is_neg());
        tensors.emplace_back(tensor, alias);
        return alias;
    }

    // A kernel may have resized its `out` arguments.
    void write_back() {
        for (auto &[original, alias] : tensors) {
            bool has_moved = alias.storage().data() != standInContent(original.storage().data());
            if (has_moved) original.resize_(alias.sizes());
            original.unsafeGetTensorImpl()->set_sizes_and_strides(alias.sizes(), alias.strides());
            if (has_moved) original.copy_(alias);
        }
    }

    Tensor result(const Tensor &tensor, c10::Device device) {
        for (auto &[original, alias] : tensors)
            if (alias.is_same(tensor)) return original;
        return tensor.defined() ? tensor.to(device) : tensor;
    }

private:
    std::vector<std::pair<Tensor, Tensor>> tensors;

    c10::Storage memory_of(const Tensor &tensor) {
        for (auto &[original, alias] : tensors)
            if (original.is_alias_of(tensor)) return alias.storage();
        c10::DataPtr content(standInContent(tensor.storage().data()), c10::kCPU);
        return {c10::Storage::use_byte_size_t(), tensor.storage().nbytes(), std::move(content), c10::GetCPUAllocator(), true};
    }
};

// A value with each of its tensors replaced.
c10::IValue mapped(const c10::IValue &value, const std::function<Tensor(const Tensor &)> &map) {
    if (value.isTensor()) return map(value.toTensor());
    if (!value.isTensorList() && !value.isOptionalTensorList()) return value;
    c10::impl::GenericList list(value.toList().elementType());
    for (const c10::IValue &item : value.toListRef()) list.push_back(mapped(item, map));
    return list;
}

// The GPU of a call. As on a real one, only single numbers may be elsewhere, in host memory.
c10::Device device_of(const c10::FunctionSchema &schema, const torch::jit::Stack &arguments) {
    std::vector<c10::Device> devices;
    for (size_t at = 0; at < arguments.size(); at++) {
        const c10::Argument &argument = schema.arguments()[at];
        if (arguments[at].isDevice()) devices.push_back(arguments[at].toDevice());
        bool is_written = argument.alias_info() && argument.alias_info()->isWrite();
        bool is_index = INDEXING.count(schema.name()) && argument.name() == "indices";
        mapped(arguments[at], [&](const Tensor &tensor) {
            if (tensor.defined() && (tensor.is_cuda() || is_written || (tensor.dim() && !is_index))) devices.push_back(tensor.device());
            return tensor;
        });
    }
    for (c10::Device other : devices)
        TORCH_CHECK(other == devices[0] || schema.name() == "aten::copy_",
            "Expected all tensors to be on the same device, but found at least two devices, ", devices[0], " and ", other, "!");
    c10::Device device = devices.at(0).is_cuda() ? devices[0] : devices.back();
    int current = 0;
    C10_CUDA_CHECK(cudaGetDevice(&current));
    return device.has_index() ? device : c10::Device(c10::kCUDA, static_cast<c10::DeviceIndex>(current));
}

// As with Philox, the numbers depend on the seed and the offset of the device's generator alone, and the offset advances.
at::Generator drawn_from(const c10::IValue &given, c10::Device device) {
    bool is_given = given.isGenerator() && given.toGenerator().defined();
    at::Generator generator = is_given ? given.toGenerator() : at::globalContext().defaultGenerator(device);
    TORCH_CHECK(generator.device().is_cuda(), "Expected a 'cuda' device type for generator but found '", generator.device().type(), "'");
    std::lock_guard<std::mutex> lock(generator.mutex());
    uint64_t offset = generator.get_offset();
    generator.set_offset(offset + 4);
    return at::detail::createCPUGenerator(((generator.current_seed() + 1) * 0x9E3779B97F4A7C15 + offset) * 0xBF58476D1CE4E5B9 >> 32);
}

bool is_failed_assert(const c10::Error &error) {
    std::string text = error.what_without_backtrace();
    bool is_of_range = text.find("out of bounds") != text.npos || text.find("out of range") != text.npos || text.find("out of DATA") != text.npos;
    return is_of_range && text.find("Dimension") == text.npos;
}

void on_processor(const c10::OperatorHandle &op, torch::jit::Stack *stack) {
    const c10::FunctionSchema &schema = op.schema();
    const c10::DispatchKeySet processor(c10::DispatchKey::CPU);
    // The processor's `_foreach` operators are loops that call the others.
    if (schema.name().starts_with("aten::_foreach_")) return op.redispatchBoxed(processor, stack);
    at::AutoDispatchBelowADInplaceOrView below;
    c10::impl::ExcludeDispatchKeyGuard plainly(c10::autocast_dispatch_keyset);
    torch::jit::Stack arguments = torch::jit::pop(*stack, schema.arguments().size());
    c10::Device device = device_of(schema, arguments);
    for (const c10::IValue &argument : arguments) mapped(argument, [](const Tensor &it) { return check_memory(it), it; });
    if (schema.name() == "aten::copy_" && !running_kernels) {
        Tensor target = arguments[0].toTensor(), source = arguments[1].toTensor();
        // Torch's own code copies between host and device, with the runtime's functions.
        if (target.is_cuda() != source.is_cuda()) return stack->push_back(at::native::copy_(target, source, arguments[2].toBool()));
        if (source.device() != device) launch(source.device());
    }
    launch(device);
    running_kernels++;
    auto ended = c10::make_scope_exit([] { running_kernels--; });
    Aliases aliases;
    for (size_t at = 0; at < arguments.size(); at++) {
        if (schema.arguments()[at].name() == "generator") arguments[at] = drawn_from(arguments[at], device);
        else if (arguments[at].isDevice()) arguments[at] = c10::Device(c10::kCPU);
        else arguments[at] = mapped(arguments[at], [&](const Tensor &tensor) { return aliases.of(tensor); });
    }
    torch::jit::Stack results = arguments;
    bool has_failed = false;
    try {
        op.redispatchBoxed(processor, &results);
    } catch (const c10::Error &error) {
        if (!(has_failed = is_failed_assert(error))) throw;
        // The launch of such a kernel succeeds, and a later call gets the error. Indices of 0 give results of the right shape.
        results.clear();
        auto zeroed = [](const Tensor &it) { return it.defined() && (it.dtype() == at::kLong || it.dtype() == at::kInt) ? it.new_zeros(it.sizes()) : it; };
        for (size_t at = 0; at < arguments.size(); at++)
            results.push_back(schema.arguments()[at].alias_info() ? arguments[at] : mapped(arguments[at], zeroed));
        op.redispatchBoxed(processor, &results);
        fprintf(stderr, "%s: block: [0,0,0], thread: [0,0,0] Assertion failed: %s\n", schema.name().c_str(), error.what_without_backtrace());
    }
    aliases.write_back();
    // The result of `copy_` is its target, which may be in host memory.
    if (schema.name() == "aten::copy_") device = c10::kCPU;
    for (const c10::IValue &result : results)
        stack->push_back(mapped(result, [&](const Tensor &tensor) { return aliases.result(tensor, device); }));
    if (has_failed) standInAssert();
}

// The processor's kernel would draw from the processor's generator.
std::tuple<Tensor, Tensor> dropout(const Tensor &input, double p, std::optional<bool> train) {
    if (!train.value_or(true)) return {input.clone(), input.new_ones(input.sizes(), input.options().dtype(at::kBool))};
    Tensor mask = input.new_empty(input.sizes(), input.options().dtype(at::kBool)).bernoulli_(1 - p);
    return {input.mul(mask).mul_(p == 1 ? 0 : 1 / (1 - p)), mask};
}

std::tuple<Tensor, Tensor, Tensor, Tensor> batch_norm(
    const Tensor &input, const Tensor &weight, const Optional &bias, const Optional &mean, const Optional &variance, bool train, double momentum,
    double epsilon) {
    Tensor reserve = input.new_empty({0}, input.options().dtype(at::kByte));
    return std::tuple_cat(at::native_batch_norm(input, weight, bias, mean, variance, train, momentum, epsilon), std::tuple(reserve));
}

std::tuple<Tensor, Tensor, Tensor> batch_norm_backward(
    const Tensor &input, const Tensor &gradient, const Tensor &weight, const Optional &mean, const Optional &variance, const Optional &saved_mean,
    const Optional &saved_variance, double epsilon, const Tensor &) {
    return at::native_batch_norm_backward(gradient, input, weight, mean, variance, saved_mean, saved_variance, true, epsilon, {true, true, true});
}

// Attention is made of other operators: `SDPBackend::math`.
int64_t plain_attention(const Tensor &, const Tensor &, const Tensor &, const Optional &, double, bool, std::optional<double>, bool) {
    return 0;
}

bool is_view(const c10::FunctionSchema &schema) {
    return !schema.returns().empty() && schema.returns()[0].alias_info() && !schema.returns()[0].alias_info()->isWrite();
}

// Torch warns of a kernel that is replaced.
struct Silence : c10::WarningHandler {
    void process(const c10::Warning &) override {}
};

bool replace_kernels() {
    Silence silence;
    c10::WarningUtils::WarningHandlerGuard silently(&silence);
    // It is never destroyed: threads may compute while the process ends.
    auto *library = new torch::Library(torch::Library::IMPL, "aten", c10::DispatchKey::CUDA, __FILE__, __LINE__);
    for (const c10::OperatorName &name : c10::Dispatcher::singleton().getAllOpNames()) {
        auto op = c10::Dispatcher::singleton().findSchema(name);
        if (!op || !name.name.starts_with("aten::") || is_view(op->schema()) || WITHOUT_KERNEL.count(name.name)) continue;
        if (op->hasKernelForDispatchKey(c10::DispatchKey::CUDA) || (FOR_ALL_DEVICES.count(name.name) && name.overload_name.empty()))
            library->impl(c10::toString(name).c_str(), torch::CppFunction::makeFromBoxedFunction<on_processor>());
    }
    library->impl("native_dropout", dropout);
    library->impl("cudnn_batch_norm", batch_norm);
    library->impl("cudnn_batch_norm_backward", batch_norm_backward);
    at::native::_fused_sdp_choice_stub.set_cuda_dispatch_ptr(plain_attention);
    return true;
}

[[maybe_unused]] const bool ARE_REPLACED = replace_kernels();

}  // namespace
