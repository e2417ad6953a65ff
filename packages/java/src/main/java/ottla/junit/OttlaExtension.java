package ottla.junit;

import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolutionException;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

import java.util.ArrayList;
import java.util.List;
import java.util.Optional;

/** Starts a broker when a test asks for it, and leaves its end to JUnit's store. */
final class OttlaExtension implements ParameterResolver {
    private static final ExtensionContext.Namespace NAMESPACE =
            ExtensionContext.Namespace.create(OttlaExtension.class);

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == Ottla.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return context.getStore(NAMESPACE)
                .getOrComputeIfAbsent(nearestOptions(context), Stored::new, Stored.class)
                .broker;
    }

    private static OttlaTest nearestOptions(ExtensionContext context) {
        Optional<OttlaTest> own =
                AnnotationSupport.findAnnotation(context.getElement(), OttlaTest.class);
        return own.or(() -> context.getParent().map(OttlaExtension::nearestOptions))
                .orElseThrow(() -> new ParameterResolutionException("the test lacks @OttlaTest"));
    }

    /** Before version 5.13, JUnit closes only a {@code CloseableResource}. */
    @SuppressWarnings("deprecation")
    private static final class Stored
            implements AutoCloseable, ExtensionContext.Store.CloseableResource {
        private final Ottla broker;

        Stored(OttlaTest options) {
            List<String> args = new ArrayList<>(List.of("--brokers=" + options.brokers()));
            if (options.faults()) {
                args.add("--faults");
            }
            for (String setting : options.settings()) {
                args.add("--set=" + setting);
            }
            args.addAll(List.of(options.args()));
            broker = Ottla.start(args.toArray(new String[0]));
        }

        @Override
        public void close() {
            broker.close();
        }
    }
}
